import { execFile } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { mkdir, mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { once } from "node:events";
import { createServer, request as requestHttp, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { promisify } from "node:util";

import S3rver from "@20minutes/s3rver";
import { afterAll, beforeAll, beforeEach, describe, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { BucketSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { BucketClient } from "#agent/lib/backup-store/s3-client.ts";
import { elementsIn, parseXml, textIn } from "#agent/lib/backup-store/s3-xml.ts";
import { S3Store } from "#agent/lib/backup-store/s3-store.ts";
import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import type { NewBackup } from "#agent/lib/backup-store/store-interface.ts";
import { epochMs } from "#shared/lib/time.ts";
import { HAS_SEAWEED, startSeaweed } from "#test/support/seaweedfs-server.ts";
import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { archivedImages } from "#agent/cluster/backup/stored-files.ts";

// Tests backups against S3 servers that verify request signatures with an independent implementation.

const clock = new SystemClock();
/** A clock that runs two days ahead and skips retry delays. */
const later = { sleep: async () => {}, now: () => epochMs(clock.now() + 2 * 86_400_000) } as unknown as Clock;
const { signal } = new AbortController();
const stack = new AsyncDisposableStack();
let directory: string;
let setting: BucketSetting;
let store: S3Store<DatabaseBackup>;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-bucket-"));
  stack.defer(() => rm(directory, { recursive: true }));
  const server = new S3rver({
    address: "127.0.0.1",
    port: 0,
    silent: true,
    directory: join(directory, "server"),
    configureBuckets: [{ name: "backups" }],
  });
  const { port } = await server.run();
  stack.defer(() => server.close());
  await writeFile(join(directory, "key"), "S3RVER:S3RVER\r\n");
  setting = {
    endpoint: new URL(`http://127.0.0.1:${port}`),
    region: "us-east-1",
    bucket: "backups",
    prefix: "muster/one cluster",
    inHostName: false,
    keyFile: join(directory, "key"),
  };
});
afterAll(() => stack.disposeAsync());
beforeEach(() => {
  store = new S3Store(DATABASE_BACKUPS, { clock }, setting);
});

async function createBackup(
  id: string,
  files: Readonly<Record<string, Uint8Array>>,
): Promise<NewBackup<DatabaseBackup>> {
  const source = join(directory, id);
  for (const [name, data] of Object.entries(files)) {
    await mkdir(join(source, name, ".."), { recursive: true });
    await writeFile(join(source, name), data);
  }
  const manifest = {
    version: 1,
    id,
    replicaset: "set",
    node: "db",
    host: "host",
    engine: "tarantool",
    engineVersion: "2.6.0",
    at: 5,
    position: "{}",
    memoryBytes: 1,
    checked: "opened",
    job: null,
  } as const;
  return { directory: source, files: Object.keys(files), manifest };
}

test("saves, fetches and removes a backup with empty, small and multipart files", async () => {
  const large = randomBytes(33 * 2 ** 20);
  const files = {
    "1.snap": large,
    "512/0/1 (copy)+'x'.run": randomBytes(100),
    "empty.vylog": Buffer.alloc(0),
  };
  const backup = await store.save(await createBackup("first", files), signal);
  expect(await store.list(signal)).toEqual([backup]);
  const fetched = join(directory, "fetched");
  await fetchBackup(new S3Store(DATABASE_BACKUPS, { clock }, setting), backup, fetched, signal);
  expect((await readdir(fetched, { recursive: true })).toSorted()).toEqual([
    "1.snap",
    "512",
    "512/0",
    "512/0/1 (copy)+'x'.run",
    "empty.vylog",
  ]);
  await store.remove("first", signal);
  expect(await new S3Store(DATABASE_BACKUPS, { clock }, setting).list(signal)).toEqual([]);
}, 60_000);

/** Starts a proxy in front of the S3 server that alters requests and responses as `change` specifies. */
async function startFaultProxy(change: {
  readonly sent?: (body: Buffer) => Buffer;
  readonly etag?: string;
  /** A status and an error code to respond with; false: the request is passed on. */
  readonly fails?: (request: IncomingMessage, body: Buffer) => readonly [number, string] | false;
}): Promise<BucketSetting & AsyncDisposable> {
  const proxy = createServer((request, response) => {
    void (async () => {
      const body = await buffer(request);
      const failure = change.fails?.(request, body) ?? false;
      if (failure !== false) {
        response.writeHead(failure[0]).end(`<Error><Code>${failure[1]}</Code></Error>`);
        return;
      }
      const { method = "", url: path = "", headers } = request;
      const { hostname, port } = setting.endpoint;
      const onward = requestHttp({ hostname, port, method, path, headers }, (reply) => {
        const { etag } = reply.headers;
        const etagOverride = etag === undefined || change.etag === undefined ? {} : { etag: change.etag };
        response.writeHead(reply.statusCode ?? 500, { ...reply.headers, ...etagOverride });
        reply.pipe(response);
      });
      onward.end(method === "PUT" ? (change.sent?.(body) ?? body) : body);
    })();
  });
  proxy.listen(0, "127.0.0.1");
  await once(proxy, "listening");
  const { port } = proxy.address() as AddressInfo;
  return {
    ...setting,
    endpoint: new URL(`http://127.0.0.1:${port}`),
    [Symbol.asyncDispose]: async () => void proxy.close(),
  };
}

test("a backup corrupted during upload fails and is not listed", async () => {
  const flipped = (body: Buffer) => Buffer.from(body.map((byte, at) => (at === 3 ? byte ^ 1 : byte)));
  await using changed = await startFaultProxy({ sent: flipped });
  const backup = await createBackup("spoilt", { "1.snap": randomBytes(100) });
  await expect(new S3Store(DATABASE_BACKUPS, { clock }, changed).save(backup, signal)).rejects.toThrow(
    "differs from what was uploaded",
  );
  expect(await store.list(signal)).toEqual([]);
});

test("verifies an upload by reading it back when the ETag is not a checksum", async () => {
  await using encrypting = await startFaultProxy({ etag: '"of what is stored"' });
  const backup = await new S3Store(DATABASE_BACKUPS, { clock }, encrypting).save(
    await createBackup("sealed", { "1.snap": randomBytes(5 * 2 ** 20) }),
    signal,
  );
  expect(await store.list(signal)).toEqual([backup]);
  await store.remove("sealed", signal);
});

test("reports a wrong key without leaking it", async () => {
  const keyFile = join(directory, "wrong");
  await writeFile(keyFile, "S3RVER:not-the-Secret");
  const failure = await new S3Store(DATABASE_BACKUPS, { clock }, { ...setting, keyFile })
    .list(signal)
    .catch(String);
  expect(failure).toMatch(/bucket backups at 127\.0\.0\.1:\d+ returned SignatureDoesNotMatch/);
  expect(failure).not.toContain("not-the-Secret");
  await writeFile(keyFile, "not-the-Secret");
  await expect(
    new S3Store(DATABASE_BACKUPS, { clock }, { ...setting, keyFile }).list(signal),
  ).rejects.toThrow(`${keyFile} must contain ACCESS_KEY:SECRET_KEY`);
});

test.each([
  [200, "InternalError"],
  [400, "RequestTimeout"],
] as const)("status %i with %s is retried", async (status, code) => {
  let tries = 0;
  await using flaky = await startFaultProxy({ fails: () => (tries += 1) === 1 && [status, code] });
  const { body } = await new BucketClient({ clock: later }, flaky).request(
    "POST",
    "big",
    { query: { uploads: "" } },
    signal,
  );
  expect(String(body)).toContain("<UploadId>");
});

test("uploads carry the checksum for Object Lock, and a 404 for a delete is no failure", async () => {
  await using strict = await startFaultProxy({
    fails: ({ method, headers }, body) => {
      if (method === "DELETE") return [404, "NoSuchKey"];
      return (
        method === "PUT" &&
        headers["content-md5"] !== createHash("md5").update(body).digest("base64") && [400, "InvalidRequest"]
      );
    },
  });
  const locked = new S3Store(DATABASE_BACKUPS, { clock }, { ...strict, prefix: "locked" });
  await locked.save(await createBackup("locked", { "1.snap": randomBytes(9) }), signal);
  await expect(locked.remove("missing", signal)).resolves.toBeUndefined();
});

test("an archived backup is skipped and kept, but a new backup has to be readable", async () => {
  await using cold = await startFaultProxy({
    fails: ({ method, url = "" }) =>
      method === "GET" && url.includes("/archived") && [403, "InvalidObjectState"],
  });
  const files = { "1.snap": randomBytes(9) };
  const direct = new S3Store(DATABASE_BACKUPS, { clock }, { ...setting, prefix: "cold" });
  const archived = await direct.save(await createBackup("archived", files), signal);
  const tiered = new S3Store(DATABASE_BACKUPS, { clock: later }, { ...cold, prefix: "cold" });
  const fresh = await tiered.save(await createBackup("fresh", files), signal);
  await expect(tiered.save(await createBackup("archived-at-once", files), signal)).rejects.toThrow(
    "InvalidObjectState",
  );
  expect(await tiered.list(signal)).toEqual([fresh]);
  await tiered.sweep(() => true, signal);
  expect(await direct.list(signal)).toEqual([archived, fresh]);
});

test("an image file that is archived without its listing saying so is found by reading it", async () => {
  const source = new S3Store(DATABASE_BACKUPS, { clock }, { ...setting, prefix: "tiers" });
  const saved = [];
  for (const id of ["warm", "cold"])
    saved.push(await source.save(await createBackup(id, { file: randomBytes(9) }), signal));
  await using tiering = await startFaultProxy({
    fails: ({ url = "" }) => url.includes("/cold/file") && [403, "InvalidObjectState"],
  });
  const tiered = new S3Store(DATABASE_BACKUPS, { clock }, { ...tiering, prefix: "tiers" });
  expect(await archivedImages(tiered, saved, signal)).toEqual(new Set(["cold"]));
});

test("a session token is sent and signed", async () => {
  const keyFile = join(directory, "temporary");
  await writeFile(keyFile, "S3RVER:S3RVER\r\nFwoG/token+1==\r\n");
  await using sts = await startFaultProxy({
    fails: ({ headers }) =>
      (headers["x-amz-security-token"] !== "FwoG/token+1==" ||
        !String(headers.authorization).includes("security-token")) && [403, "InvalidToken"],
  });
  expect(
    await new S3Store(DATABASE_BACKUPS, { clock }, { ...sts, keyFile, prefix: "none" }).list(signal),
  ).toEqual([]);
});

describe.runIf(HAS_SEAWEED)("SeaweedFS", () => {
  let real: BucketSetting;
  let client: BucketClient;
  const keys = async (query: Readonly<Record<string, string>>) =>
    elementsIn(parseXml((await client.request("GET", "", { query }, signal)).body), "Key").map((one) =>
      textIn(one, "Key"),
    );

  beforeAll(async () => {
    const { endpoint, keyFile } = stack.use(await startSeaweed(join(directory, "seaweed")));
    real = { ...setting, endpoint, keyFile };
    client = new BucketClient({ clock: later }, real);
    const longWait = { timeout: 90_000, interval: 200 };
    await vi.waitFor(() => client.request("PUT", "", {}, signal), longWait);
    await vi.waitFor(() => client.request("PUT", "ready", { body: "x" }, signal), longWait);
  }, 180_000);

  test("a bucket with Object Lock takes a multipart backup and returns it", async () => {
    const bucket = { ...real, bucket: "locked" };
    const admin = new BucketClient({ clock }, bucket);
    await admin.request("PUT", "", { headers: { "x-amz-bucket-object-lock-enabled": "true" } }, signal);
    const rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
    const body = `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>${rule}</ObjectLockConfiguration>`;
    await admin.request("PUT", "", { query: { "object-lock": "" }, body }, signal);
    const locked = new S3Store(DATABASE_BACKUPS, { clock }, bucket);
    const files = {
      "1.snap": randomBytes(17 * 2 ** 20),
      "512/0/1 (copy)+.run": randomBytes(9),
      "empty.vylog": Buffer.alloc(0),
    };
    const backup = await locked.save(await createBackup("real", files), signal);
    expect(await locked.list(signal)).toEqual([backup]);
    await fetchBackup(locked, backup, join(directory, "from-seaweed"), signal);
    expect(await locked.readChunk("real", "512/0/1 (copy)+.run", 9, signal)).toHaveLength(0);
    await locked.remove("real", signal);
    expect(await locked.list(signal), "a plain delete hides a locked backup").toEqual([]);

    const versions = parseXml((await admin.request("GET", "", { query: { versions: "" } }, signal)).body);
    const removeAll = async (element: string) => {
      for (const one of elementsIn(versions, element)) {
        const [key, versionId] = [textIn(one, "Key"), textIn(one, "VersionId")];
        await admin.request("DELETE", key, { query: { versionId } }, signal);
      }
    };
    await expect(removeAll("Version"), "its versions cannot be deleted").rejects.toThrow("AccessDenied");
    await removeAll("DeleteMarker");
    expect(await locked.list(signal), "without the delete markers, it is back").toEqual([backup]);
    await fetchBackup(locked, backup, join(directory, "from-seaweed"), signal);

    const denial = {
      Effect: "Deny",
      Principal: "*",
      Action: "s3:DeleteObject",
      Resource: "arn:aws:s3:::locked/*",
    };
    const policy = JSON.stringify({ Version: "2012-10-17", Statement: [denial] });
    await admin.request("PUT", "", { query: { policy: "" }, body: policy }, signal);
    await expect(locked.remove("real", signal), "a bucket policy can deny deletes").rejects.toThrow(
      "AccessDenied",
    );
    expect(await locked.list(signal)).toEqual([backup]);
  }, 120_000);

  test("a listing finds missing, resized and archived files, and a changed manifest", async () => {
    const checked = new S3Store(DATABASE_BACKUPS, { clock }, { ...real, prefix: "checked" });
    const ids = ["sound", "missing", "resized", "archived", "changed"].map(
      (name, n) => `2026-01-0${n + 1}T000000Z-${name}`,
    );
    for (const id of ids) await checked.save(await createBackup(id, { "a&b": randomBytes(9) }), signal);
    const [, , , , changed] = await checked.list(signal);
    await client.request("DELETE", `checked/${ids[1]}/a&b`, {}, signal);
    await client.request("PUT", `checked/${ids[2]}/a&b`, { body: "x" }, signal);
    const headers = { "x-amz-storage-class": "GLACIER" };
    await client.request("PUT", `checked/${ids[3]}/a&b`, { body: randomBytes(9), headers }, signal);
    await client.request(
      "PUT",
      `checked/${ids[4]}/backup.json`,
      { body: JSON.stringify({ ...changed, at: 6 }) },
      signal,
    );
    expect((await checked.list(signal)).map(({ problem, at }) => problem ?? at)).toEqual([
      5,
      "lacks its file a&b",
      "has 1 bytes in a&b instead of 9",
      "has an archived file, a&b",
      6,
    ]);
  });

  test.each(["", "muster/"])(
    "a sweep under '%s' deletes only the cluster's stale objects and uploads",
    async (prefix) => {
      const foreign = [`${prefix}postgres/base.tar`, `${prefix}staging/ours/1.snap`, "others/ours/1.snap"];
      const all = [...foreign, `${prefix}ours/1.snap`, `${prefix}ours/512/0/1.run`];
      for (const key of all) {
        await client.request("PUT", key, { body: "x" }, signal);
        await client.request("POST", key, { query: { uploads: "" } }, signal);
      }
      const left = async (query: Readonly<Record<string, string>>) =>
        [...new Set(all).intersection(new Set(await keys(query)))].toSorted();
      const sweep = (at: Clock) =>
        new S3Store(DATABASE_BACKUPS, { clock: at }, { ...real, prefix }).sweep(
          (id) => id === "ours",
          signal,
        );
      await sweep(clock);
      expect(await left({ "list-type": "2" }), "recent objects stay").toEqual(all.toSorted());
      await sweep(later);
      expect(await left({ "list-type": "2" })).toEqual(foreign.toSorted());
      expect(await left({ uploads: "" })).toEqual(foreign.toSorted());
    },
    120_000,
  );
});

test("follows a paginated listing to the end", async () => {
  const requestedTokens: string[] = [];
  const pages = createServer((request, response) => {
    const { searchParams } = new URL(request.url ?? "", "http://store");
    const token = searchParams.get("continuation-token");
    if (searchParams.get("list-type") !== "2") return response.writeHead(404).end();
    requestedTokens.push(String(token));
    const isLast = token === "a+b/c= &";
    const more = isLast ? "" : "<NextContinuationToken>a+b/c= &amp;</NextContinuationToken>";
    const prefix = `muster/one cluster/${isLast ? "second" : "first"}/`;
    return response.end(
      `<L><CommonPrefixes><Prefix>${prefix}</Prefix></CommonPrefixes><IsTruncated>${!isLast}</IsTruncated>${more}</L>`,
    );
  });
  pages.listen(0, "127.0.0.1");
  await once(pages, "listening");
  const { port } = pages.address() as AddressInfo;
  const endpoint = new URL(`http://127.0.0.1:${port}`);
  expect(await new S3Store(DATABASE_BACKUPS, { clock }, { ...setting, endpoint }).list(signal)).toEqual([]);
  expect(requestedTokens).toEqual(["null", "a+b/c= &"]);
  pages.close();
});

test("the S3 client loads in plain Node, whose module interop is stricter than the test runner's", async () => {
  const module = JSON.stringify(new URL("../../../agent/lib/backup-store/s3-store.ts", import.meta.url));
  const program = `console.log(typeof (await import(${module})).S3Store)`;
  const run = promisify(execFile)(process.execPath, ["--input-type=module", "-e", program]);
  expect((await run).stdout).toBe("function\n");
});
