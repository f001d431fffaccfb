import { openStores } from "#agent/cluster/store/open-stores.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Child process for crash tests. Appends log entries and saves snapshots until killed, printing each acknowledged write
// to stdout so that the parent can verify that it survived.

const dir = process.argv[2];
if (dir === undefined) throw new Error("usage: store-writer.ts DIRECTORY");
const stores = await openStores(dir, { log: new RecordingLog() });
const { entries } = await stores.log.load();
const padding = "x".repeat(3000);
const body = Buffer.alloc(1_500_000);

let next = (entries.at(-1)?.index ?? 0) + 1;
let snapshots = 0;
for (;;) {
  const batch = Array.from({ length: 4 }, (_, i) => ({
    index: next + i,
    term: 1,
    kind: "command" as const,
    data: `${next + i} ${padding}`,
  }));
  next += batch.length;
  const last = next - 1;
  // Each batch also writes the hard state. After a crash, entries and hard state must match.
  const hardState = { term: 1, vote: "me", commit: last };
  await stores.log.append({ truncateFrom: null, entries: batch, hardState, sync: true });
  process.stdout.write(`log ${last}\n`);
  if (last % 12 !== 0) continue;
  snapshots += 1;
  for (let i = 0; i < body.length; i += 4) body.writeUInt32LE(Math.imul(i + last, 2_654_435_761) >>> 0, i);
  const config = { voters: ["me"], outgoing: [], learners: [] };
  await stores.snapshots.save({ index: last, term: 1, config }, body);
  process.stdout.write(`snapshot ${last}\n`);
  if (snapshots % 2 === 0) await stores.log.compact(last - 50);
}
