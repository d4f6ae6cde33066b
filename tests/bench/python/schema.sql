-- The schema of the application benchmark: an issue tracker with payments.
create table org (id uuid primary key, slug varchar(50) not null unique, name varchar(200) not null,
  plan varchar(20) not null, created_at timestamptz not null);
create table account (id bigserial primary key, org_id uuid not null references org, email varchar(254) not null unique,
  name varchar(150) not null, password varchar(128) not null, is_active boolean not null, prefs jsonb not null,
  created_at timestamptz not null);
create table session (key varchar(40) primary key, account_id bigint not null references account, data text not null,
  expires_at timestamptz not null);
create table project (id uuid primary key, org_id uuid not null references org, owner_id bigint not null references account,
  name varchar(200) not null, archived boolean not null, created_at timestamptz not null, unique (org_id, name));
create table issue (id bigserial primary key, public_id uuid not null unique,
  project_id uuid not null references project deferrable initially deferred,
  author_id bigint not null references account deferrable initially deferred,
  assignee_id bigint references account deferrable initially deferred,
  status varchar(20) not null, priority smallint not null check (priority >= 0), title varchar(255) not null,
  body text not null, meta jsonb not null, created_at timestamptz not null, updated_at timestamptz not null,
  words tsvector generated always as (to_tsvector('english', title || ' ' || body)) stored);
create table comment (id uuid primary key, issue_id bigint not null references issue on delete cascade,
  author_id bigint not null references account, body text not null, created_at timestamptz not null);
create table label (id bigserial primary key, name varchar(50) not null unique, color varchar(7) not null);
create table issue_label (id bigserial primary key, issue_id bigint not null references issue on delete cascade,
  label_id bigint not null references label, unique (issue_id, label_id));
create table payment (id bigserial primary key, reference uuid not null unique, org_id uuid not null references org,
  account_id bigint not null references account, amount numeric(12, 2) not null, tax_rate numeric(5, 4) not null,
  currency varchar(3) not null, status varchar(20) not null, paid_at timestamptz not null);
create table usage (account_id bigint not null references account, day date not null, calls integer not null,
  cost numeric(12, 4) not null, primary key (account_id, day));
create table audit (id bigserial primary key, issue_id bigint not null, old jsonb not null, new jsonb not null,
  at timestamptz not null default now());
create index on account (org_id);
create index on account (upper(email));
create index on session (account_id);
create index on session (expires_at);
create index on project (owner_id);
create index on issue (project_id, created_at desc);
create index on issue (author_id);
create index on issue (assignee_id);
create index on issue using gin (meta);
create index on issue using gin (words);
create index on comment (issue_id);
create index on comment (author_id);
create index on issue_label (label_id);
create index on payment (org_id, paid_at);
create index on payment (account_id);
create index on payment (paid_at);
create index on audit (issue_id);
create function audit_issue() returns trigger language plpgsql as $$ begin
  insert into audit (issue_id, old, new) values (new.id, to_jsonb(old) - 'words', to_jsonb(new) - 'words');
  return null; end $$;
create trigger audit after update on issue for each row execute function audit_issue();
do $$ begin create role tenant; exception when duplicate_object then null; end $$;
grant select on all tables in schema public to tenant;
alter table payment enable row level security;
alter table account enable row level security;
create policy tenant on payment using (org_id = current_setting('app.org')::uuid);
create policy tenant on account using (org_id = current_setting('app.org')::uuid);
