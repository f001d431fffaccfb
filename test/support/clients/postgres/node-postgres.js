// Like psycopg_client.py, with a pool of node-postgres.
import { createInterface } from "node:readline";

import { Pool } from "pg";

const url = process.env.DATABASE_URL;
const connectionString = url.includes("sslmode=require") ? `${url}&uselibpqcompat=true` : url;
const pool = new Pool({ connectionString }).on("error", () => {});
for await (const _ of createInterface(process.stdin)) {
  const response = await pool.query({ text: process.env.SQL, rowMode: "array" }).then(
    ({ rows }) => rows[0][0],
    (error) => `failed ${error.message}`,
  );
  process.stdout.write(`${response}\n`);
}
await pool.end();
