-- The tables of schema.prisma, in the names and types that Prisma gives them.
CREATE TYPE "Mood" AS ENUM ('sad', 'happy');
CREATE TABLE "Maker" (
    "id" SERIAL NOT NULL,
    "name" VARCHAR(40) NOT NULL,
    "mood" "Mood" NOT NULL DEFAULT 'happy',
    CONSTRAINT "Maker_pkey" PRIMARY KEY ("id")
);
CREATE TABLE "Item" (
    "id" UUID NOT NULL,
    "title" TEXT NOT NULL,
    "price" DECIMAL(10,2) NOT NULL DEFAULT 0,
    "details" JSONB,
    "tags" TEXT[],
    "raw" BYTEA,
    "count" BIGINT NOT NULL DEFAULT 0,
    "made" TIMESTAMP(3) NOT NULL DEFAULT CURRENT_TIMESTAMP,
    "makerId" INTEGER NOT NULL,
    CONSTRAINT "Item_pkey" PRIMARY KEY ("id")
);
CREATE UNIQUE INDEX "Maker_name_key" ON "Maker"("name");
CREATE INDEX "Item_price_idx" ON "Item"("price" DESC);
CREATE UNIQUE INDEX "Item_makerId_title_key" ON "Item"("makerId", "title");
ALTER TABLE "Item" ADD CONSTRAINT "Item_makerId_fkey" FOREIGN KEY ("makerId") REFERENCES "Maker"("id") ON DELETE CASCADE ON UPDATE CASCADE;
