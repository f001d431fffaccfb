import { createCipheriv, createDecipheriv, createSecretKey, timingSafeEqual } from "node:crypto";
import { constants, openSync, write, writeFileSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";

import Fastify from "fastify";
import { pino } from "pino";

// The least that Node.js must do for a replicated write: Fastify with a schema, a login and a log line, encrypted
// frames, a synced journal and group commit. It has no elections, deduplication, state hash or audit log. Run as
// `minimal-server.ts FILE follower` or `minimal-server.ts FILE leader AUTHORIZATION PORT PORT`. Sends its listen address
// to the parent process.

const ADDRESS = "127.0.0.1";
const JOURNAL_BYTES = 4 * 1024 * 1024;
const SECTOR_BYTES = 512;
const CIPHER = "chacha20-poly1305";
const KEY = createSecretKey(Buffer.alloc(32, 1));
const LENGTH_BYTES = 4;
const TAG_BYTES = 16;
/** Pads an entry to the size of muster's. */
const PADDING = "y".repeat(200);

interface Batch {
  readonly number: number;
  readonly entries: readonly string[];
}

const [path = "", role, authorization = "", ...ports] = process.argv.slice(2);
writeFileSync(path, Buffer.alloc(JOURNAL_BYTES), { flush: true });
const journal = openSync(path, constants.O_RDWR | constants.O_DSYNC);
let journalOffset = 0;
const records = new Map<string, unknown>();

function save(entries: readonly string[], onSaved: () => void): void {
  const bytes = Buffer.from(entries.join("\n"));
  if (journalOffset + bytes.length > JOURNAL_BYTES) journalOffset = 0;
  write(journal, bytes, 0, bytes.length, journalOffset, (error) => {
    if (error !== null) throw error;
    onSaved();
  });
  journalOffset += Math.ceil(bytes.length / SECTOR_BYTES) * SECTOR_BYTES;
}

function apply(entry: string): void {
  const record = JSON.parse(entry) as { id: string };
  records.set(record.id, record);
}

function nonceCounter(): () => Buffer {
  const nonce = Buffer.alloc(12);
  return () => {
    nonce.writeUInt32LE(nonce.readUInt32LE() + 1);
    return nonce;
  };
}

/** Exchanges encrypted frames on a socket. Returns the function that sends one. */
function link(socket: Socket, onFrame: (text: string) => void): (text: string) => void {
  const [nextSent, nextReceived] = [nonceCounter(), nonceCounter()];
  let unread: Buffer = Buffer.alloc(0);
  socket.setNoDelay(true).on("error", () => process.exit());
  socket.on("data", (chunk) => {
    unread = unread.length === 0 ? chunk : Buffer.concat([unread, chunk]);
    while (unread.length >= LENGTH_BYTES && unread.length >= LENGTH_BYTES + unread.readUInt32BE()) {
      const end = LENGTH_BYTES + unread.readUInt32BE();
      const decipher = createDecipheriv(CIPHER, KEY, nextReceived(), { authTagLength: TAG_BYTES });
      decipher.setAuthTag(unread.subarray(end - TAG_BYTES, end));
      const text = decipher.update(unread.subarray(LENGTH_BYTES, end - TAG_BYTES)).toString();
      decipher.final();
      unread = unread.subarray(end);
      onFrame(text);
    }
  });
  return (text) => {
    const cipher = createCipheriv(CIPHER, KEY, nextSent(), { authTagLength: TAG_BYTES });
    const encrypted = cipher.update(text);
    cipher.final();
    const length = Buffer.allocUnsafe(LENGTH_BYTES);
    length.writeUInt32BE(encrypted.length + TAG_BYTES);
    socket.write(Buffer.concat([length, encrypted, cipher.getAuthTag()]));
  };
}

function follow(): void {
  const server = createServer((socket) => {
    const send = link(socket, (text) => {
      const { number, entries } = JSON.parse(text) as Batch;
      save(entries, () => {
        send(String(number));
        entries.forEach(apply);
      });
    });
  });
  server.listen(0, ADDRESS, () => process.send?.(server.address()));
}

/** Returns a function that commits an entry. One batch is in flight, until the leader and one follower have it. */
function groupCommit(): (entry: string, onCommitted: () => void) => void {
  let queued: { entry: string; onCommitted: () => void }[] = [];
  let inFlight: typeof queued = [];
  let [number, acknowledged, missing] = [0, 0, 0];
  const onSaved = (): void => {
    missing -= 1;
    if (missing > 0) return;
    for (const { entry, onCommitted } of inFlight.splice(0)) {
      apply(entry);
      onCommitted();
    }
    setImmediate(sendBatch);
  };
  const onAcknowledged = (text: string): void => {
    if (Number(text) !== number || acknowledged === number) return;
    acknowledged = number;
    onSaved();
  };
  const followers = ports.map((port) => link(connect(Number(port), ADDRESS), onAcknowledged));
  const sendBatch = (): void => {
    if (inFlight.length > 0 || queued.length === 0) return;
    [inFlight, queued] = [queued, []];
    [number, missing] = [number + 1, 2];
    const entries = inFlight.map(({ entry }) => entry);
    save(entries, onSaved);
    const text = JSON.stringify({ number, entries } satisfies Batch);
    for (const send of followers) send(text);
  };
  return (entry, onCommitted) => {
    if (queued.push({ entry, onCommitted }) === 1) setImmediate(sendBatch);
  };
}

async function lead(): Promise<void> {
  const commit = groupCommit();
  const expected = Buffer.from(authorization);
  const app = Fastify();
  const schema = { body: { type: "object", properties: { cfg: { type: "object" } }, required: ["cfg"] } };
  const log = pino(pino.destination("/dev/null"));
  app.put<{ Params: { id: string }; Body: { cfg: object } }>("/:id", { schema }, (request, reply) => {
    const given = Buffer.from(request.headers.authorization ?? "");
    if (given.length !== expected.length || !timingSafeEqual(given, expected))
      return void reply.code(401).send();
    const entry = { id: request.params.id, at: Date.now(), padding: PADDING, cfg: request.body.cfg };
    commit(JSON.stringify(entry), () => {
      void reply.send({ error: { code: 0, message: "ok" } });
      log.info({ path: request.url, status: 200 }, "request");
    });
  });
  await app.listen({ port: 0, host: ADDRESS });
  process.send?.(app.server.address());
}

if (role === "follower") follow();
else await lead();
