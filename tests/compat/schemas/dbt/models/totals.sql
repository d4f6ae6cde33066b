{% for model in ['table_0', 'table_1', 'table_2', 'table_3', 'view_0', 'view_1', 'merged', 'replaced'] %}
select count(*) as orders, sum(amount) as amount from {{ ref(model) }} {{ '' if loop.last else 'union all' }}
{% endfor %}
