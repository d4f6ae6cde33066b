// PostGraphile: eight clients rename one author and add posts through GraphQL.
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { Pool } = require("pg");
const { postgraphile } = require("postgraphile");
const { main, range, url } = require("./script.js");

const CLIENTS = 8;
const ROUNDS = 10;
const SCHEMA = `
  create table author (id serial primary key, name text not null);
  create table post (id serial primary key, author_id int not null references author, title text not null unique);
  create index on post (author_id);
  create function author_post_count(author author) returns bigint language sql stable
    as 'select count(*) from post where author_id = author.id';
  insert into author (name) values ('first')`;
const RENAME = `mutation ($text: String!) {
  updateAuthorById(input: {id: 1, authorPatch: {name: $text}}) { author { name } } }`;
const ADD_POST = `mutation ($text: String!) {
  createPost(input: {post: {authorId: 1, title: $text}}) { post { title authorByAuthorId { id } } } }`;

main("postgraphile", async () => {
  const pool = new Pool({ connectionString: url });
  await pool.query(SCHEMA);
  const handler = postgraphile(pool, "public", { disableQueryLog: true });
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  const graphql = async (query, variables) => {
    const response = await fetch(`http://127.0.0.1:${server.address().port}/graphql`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ query, variables }),
    });
    const { data, errors } = await response.json();
    assert.equal(errors, undefined);
    return data;
  };

  const client = async (number) => {
    for (const round of range(ROUNDS)) {
      const text = `${number}.${round}`;
      assert.equal((await graphql(RENAME, { text })).updateAuthorById.author.name, text);
      assert.deepEqual((await graphql(ADD_POST, { text })).createPost.post, { title: text, authorByAuthorId: { id: 1 } });
    }
  };
  await Promise.all(range(CLIENTS).map(client));

  const { authorById } = await graphql(
    "{ authorById(id: 1) { postCount postsByAuthorId(first: 2, orderBy: TITLE_ASC) { totalCount nodes { title } } } }",
  );
  assert.deepEqual(authorById, {
    postCount: String(CLIENTS * ROUNDS),
    postsByAuthorId: { totalCount: CLIENTS * ROUNDS, nodes: [{ title: "0.0" }, { title: "0.1" }] },
  });
  server.close();
  await pool.end();
});
