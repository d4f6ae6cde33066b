{% snapshot history %}
{{ config(unique_key='id', strategy='check', check_cols=['amount']) }}
select * from public.orders
{% endsnapshot %}
