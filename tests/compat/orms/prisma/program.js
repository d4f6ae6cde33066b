// Prisma's client over its adapter for pg: node program.js URL, an empty database. `prisma generate` has run.
const fs = require('node:fs');
const path = require('node:path');
const { assert, tool, did, run } = require('../node/report');
const { PrismaClient, Prisma } = require('@prisma/client');
const { PrismaPg } = require('@prisma/adapter-pg');
const { Client } = require('pg');

async function refused(code, promise) {
  await assert.rejects(promise, (error) => error.code === code);
}

async function main(url) {
  tool('Prisma Client', '@prisma/client');
  const plain = new Client({ connectionString: url });
  await plain.connect();
  await plain.query(fs.readFileSync(path.join(__dirname, 'tables.sql'), 'utf8'));
  await plain.end();
  const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });
  const maker = await db.maker.create({
    data: { name: 'm', items: { create: [{ title: 'a', price: '1.50', tags: ['x'], details: { n: [1, 2] }, raw: Buffer.from([0, 255]), count: 2n ** 60n }] } },
    include: { items: true },
  });
  const [item] = maker.items;
  assert.ok(item.price.equals('1.5') && item.count === 2n ** 60n && item.made instanceof Date && item.raw[1] === 255);
  assert.deepStrictEqual([maker.mood, item.tags, item.details], ['happy', ['x'], { n: [1, 2] }]);
  did('nested creation; decimals, big integers, JSON, arrays, bytes, enums, times round-trip');

  const many = Array.from({ length: 300 }, (_, n) => ({ title: `t${n}`, price: n, makerId: maker.id, tags: [`${n}`] }));
  assert.strictEqual((await db.item.createMany({ data: [...many, many[0]], skipDuplicates: true })).count, 300);
  const upserted = await db.item.upsert({
    where: { makerId_title: { makerId: maker.id, title: 't1' } },
    update: { price: { increment: 1000 } },
    create: { title: 't1', makerId: maker.id },
  });
  assert.ok(upserted.price.equals(1001));
  const dear = await db.item.findMany({
    where: { OR: [{ price: { gte: 299 } }, { tags: { has: '7' } }, { details: { path: ['n'], array_contains: [2] } }], maker: { is: { name: { startsWith: 'M', mode: 'insensitive' } } } },
    orderBy: [{ price: 'desc' }],
    select: { title: true },
  });
  assert.deepStrictEqual(dear.map((one) => one.title), ['t1', 't299', 't7', 'a']);
  const page = await db.item.findMany({ orderBy: { title: 'asc' }, cursor: { makerId_title: { makerId: maker.id, title: 't10' } }, skip: 1, take: 2 });
  assert.deepStrictEqual(page.map((one) => one.title), ['t100', 't101']);
  const groups = await db.item.groupBy({ by: ['makerId'], _sum: { price: true }, _count: true, having: { price: { _avg: { gt: 1 } } } });
  assert.deepStrictEqual([groups[0]._count, groups[0]._sum.price.toString()], [301, '45851.5']);
  did('createMany, upsert, filters in arrays, JSON and relations, pages by cursor, groups');

  await assert.rejects(db.$transaction(async (inner) => {
    await inner.maker.create({ data: { name: 'gone' } });
    throw new Error('undo');
  }), /undo/);
  const [count] = await db.$transaction([db.maker.count(), db.item.updateMany({ data: { count: { multiply: 2 } } })], { isolationLevel: Prisma.TransactionIsolationLevel.Serializable });
  assert.strictEqual(count, 1);
  await refused('P2002', db.maker.create({ data: { name: 'm' } }));
  await refused('P2003', db.item.create({ data: { title: 'x', makerId: 0 } }));
  await refused('P2025', db.maker.delete({ where: { id: 0 } }));
  const raw = await db.$queryRaw`select ${5}::int + 1 as n, ${['a', 'b']}::text[] as list`;
  assert.deepStrictEqual(raw, [{ n: 6, list: ['a', 'b'] }]);
  await db.maker.delete({ where: { id: maker.id } });
  assert.strictEqual(await db.item.count(), 0);
  did('interactive and batched transactions, error classes, raw queries, cascades');
  await db.$disconnect();
}

run(main);
