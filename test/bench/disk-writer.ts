import { join } from "node:path";

import { Level } from "level";

import { Journal } from "#agent/cluster/store/write-ahead-journal.ts";

// Child process that performs synced 1 KiB writes. Run as `disk-writer.ts DIR`. Receives the kind and number of writes
// and responds with the duration of each in milliseconds.

export interface WriteBatch {
  readonly kind: "level" | "journal";
  readonly count: number;
}

const [dir = ""] = process.argv.slice(2);
const level = new Level<string, Buffer>(join(dir, "level"), { valueEncoding: "buffer" });
await level.open();
const journal = await Journal.create(join(dir, "journal"));
await journal.begin({ number: 1, key: "00".repeat(8) }, 0);
const value = Buffer.alloc(1024, 7);
let number = 0;

async function timeWrites({ kind, count }: WriteBatch): Promise<number[]> {
  const durations: number[] = [];
  for (let i = 0; i < count; i += 1) {
    number += 1;
    const key = `k${number}`;
    const start = performance.now();
    if (kind === "level") await level.put(key, value, { sync: true });
    else await journal.append(number, [{ type: "put", key, value }]);
    durations.push(performance.now() - start);
  }
  return durations;
}

process.on(
  "message",
  (batch: WriteBatch) => void timeWrites(batch).then((durations) => process.send?.(durations)),
);
process.send?.("ready");
