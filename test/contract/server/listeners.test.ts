import { X509Certificate } from "node:crypto";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { mkdtemp, readFile, rename, rm, stat, writeFile } from "node:fs/promises";
import {
  Agent,
  type IncomingMessage,
  request as httpRequest,
  type RequestOptions,
  type Server as HttpServer,
} from "node:http";
import { request as httpsRequest } from "node:https";
import { connect, createServer, Server, Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect as tlsConnect, type TLSSocket } from "node:tls";

import { afterEach, beforeAll, beforeEach, describe, expect, test, vi } from "vitest";

import { ensureCertificate, type TlsIdentity } from "#agent/api/tls/load-or-create-certificate.ts";
import { Listeners } from "#agent/api/socket-listeners.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { ApiListener } from "#agent/ports/listen-address.ts";
import { HTTP_CONNECTIONS_MAX } from "#shared/lib/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import { ADMIN, basic, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

const HTTP: ApiListener = { type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 };
const HTTPS: ApiListener = { type: "tcp", scheme: "https", address: "127.0.0.1", port: 0 };

// Generating a certificate starts a process, so the tests share one.
let tls: TlsIdentity;
beforeAll(async () => {
  const scratch = await mkdtemp(join(tmpdir(), "muster-api-"));
  tls = await certificateIn(scratch);
  await rm(scratch, { recursive: true });
});

let directory: string;
let api: FakeApi;
const opened: Listeners[] = [];
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-api-"));
  api = new FakeApi();
});
afterEach(async () => {
  for (const listeners of opened.splice(0)) await listeners.close(0);
  await api[Symbol.asyncDispose]();
  await rm(directory, { recursive: true });
});

async function open(
  listen: readonly ApiListener[],
  hostAddresses: readonly string[] = [],
): Promise<Listeners> {
  const deps = { app: api.app, clock: new SystemClock(), log: api.log };
  const listeners = new Listeners(deps, { listen, tls, hostAddresses: () => hostAddresses });
  await listeners.start();
  opened.push(listeners);
  return listeners;
}

function certificateIn(directory: string): Promise<TlsIdentity> {
  const addresses = ["10.0.0.1"];
  const options = {
    directory,
    hostname: "host-1",
    apiNames: [],
    addresses,
    now: epochMs(Date.now()),
  };
  return ensureCertificate(options);
}

function portOf(url: string | undefined): number {
  return Number(new URL(url ?? "").port);
}

interface HttpResult {
  readonly status: number;
  readonly body: string;
  readonly headers: IncomingMessage["headers"];
}

async function call(
  request: typeof httpRequest,
  options: RequestOptions & { ca?: string },
): Promise<HttpResult> {
  const sent = request(options);
  sent.end();
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  const chunks: Buffer[] = [];
  for await (const chunk of response) chunks.push(chunk as Buffer);
  return {
    status: response.statusCode ?? 0,
    body: Buffer.concat(chunks).toString(),
    headers: response.headers,
  };
}

describe("connection security", () => {
  test("warns about plain HTTP on non-loopback addresses only", async () => {
    const on = (scheme: "http" | "https", address: string) =>
      ({ type: "tcp", scheme, address, port: 0 }) as const;
    await open([on("http", "127.0.0.2"), on("http", "::1"), on("https", "0.0.0.0")]);
    expect(api.log.matching("plain HTTP")).toEqual([]);
    await open([on("http", "127.0.0.1"), on("http", "0.0.0.0")]);
    expect(api.log.matching("plain HTTP")).toMatchObject([
      { level: "warn", fields: { listen: ["http://0.0.0.0:0"] } },
    ]);
  });

  test("authenticates every request on a keep-alive connection", async () => {
    await api.createCluster();
    await api.addViewer();
    const { urls } = await open([HTTP]);
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    const target = { host: "127.0.0.1", port: portOf(urls[0]), agent };
    const sockets = new Set<number | undefined>();
    const get = async (headers: Record<string, string>): Promise<number> => {
      const sent = httpRequest({ ...target, path: "/muster/v1/members", headers });
      sent.end();
      const [response] = (await once(sent, "response")) as [IncomingMessage];
      sockets.add(response.socket.localPort);
      response.resume();
      await once(response, "end");
      return response.statusCode ?? 0;
    };
    const twice = async (headers: Record<string, string>) => [await get(headers), await get(headers)];
    expect(await twice(ADMIN)).toEqual([200, 200]);
    expect(await twice({})).toEqual([401, 401]);
    expect(await twice(basic("admin", "Secret"))).toEqual([401, 401]);
    expect(await twice(VIEWER)).toEqual([200, 200]);
    expect(await twice(ADMIN)).toEqual([200, 200]);
    const { users } = api.registry.state;
    const user = users.get("admin");
    if (user === undefined) throw new Error("no admin");
    users.set("admin", { ...user, verifier: api.passwords.verifier("new") });
    expect(await twice(ADMIN)).toEqual([401, 401]);
    expect(await twice(basic("admin", "new"))).toEqual([200, 200]);
    users.delete("admin");
    expect(await get(basic("admin", "new"))).toBe(401);
    expect(await twice(VIEWER)).toEqual([200, 200]);
    api.registry.state.cluster = null;
    expect(await get(VIEWER)).toBe(503);
    expect(sockets.size).toBe(1);
    agent.destroy();
  });
});

describe("listeners", () => {
  test("https, http and a unix socket serve the same app", async () => {
    const path = join(directory, "run", "muster.sock");
    const listeners = await open([HTTPS, HTTP, { type: "unix", path }]);
    const [https, http] = listeners.urls;
    expect([https?.startsWith("https://127.0.0.1:"), http?.startsWith("http://127.0.0.1:")]).toEqual([
      true,
      true,
    ]);
    expect(listeners.sockets).toEqual([path]);
    const ca = tls.certificate;
    const url = "/v1/bootstrap";
    const responses = [
      await call(httpsRequest, { host: "127.0.0.1", port: portOf(https), path: url, ca, agent: false }),
      await call(httpRequest, { host: "127.0.0.1", port: portOf(http), path: url }),
      await call(httpRequest, { socketPath: path, path: url }),
    ];
    expect(responses.map(({ status }) => status)).toEqual([200, 200, 200]);
  });

  test("reports the actual port for port 0, and host addresses for a wildcard", async () => {
    const wildcard: ApiListener = { ...HTTP, address: "0.0.0.0" };
    const listeners = await open([wildcard], ["10.1.1.1", "2001:db8::1"]);
    const [url] = listeners.urls;
    expect(listeners.urls).toHaveLength(1);
    expect(url).toMatch(/^http:\/\/10\.1\.1\.1:[1-9]\d*$/);
    expect(
      (await call(httpRequest, { host: "127.0.0.1", port: portOf(url), path: "/v1/bootstrap" })).status,
    ).toBe(200);
  });

  test("reports a wildcard as loopback on a host without addresses", async () => {
    const { urls } = await open([{ ...HTTP, address: "0.0.0.0" }]);
    expect(urls[0]).toMatch(/^http:\/\/127\.0\.0\.1:/);
  });

  test("serves IPv4 and IPv6 on one port and reports both", async () => {
    const port = await freePort();
    const listen = ["0.0.0.0", "::"].map((address) => ({ ...HTTP, address, port }));
    const listeners = await open(listen, ["10.1.1.1", "2001:db8::1"]);
    expect(listeners.urls).toEqual([`http://10.1.1.1:${port}`, `http://[2001:db8::1]:${port}`]);
    for (const host of ["127.0.0.1", "::1"]) {
      expect((await call(httpRequest, { host, port, path: "/v1/bootstrap" })).status).toBe(200);
    }
    const onIpv4 = await open(
      [
        { ...HTTP, address: "0.0.0.0" },
        { ...HTTP, address: "::" },
      ],
      ["10.1.1.1"],
    );
    expect(onIpv4.urls).toHaveLength(1);
  });

  test("on a host without IPv6 the default listens on IPv4", async () => {
    const port = await freePort();
    // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
    const real = Server.prototype.listen;
    const listen = vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server, ...given) {
      const [{ host }] = given as unknown as [{ host?: string }];
      if (host !== "::") return real.apply(this, given);
      const error = Object.assign(new Error("listen EAFNOSUPPORT"), { code: "EAFNOSUPPORT" });
      queueMicrotask(() => this.emit("error", error));
      return this;
    });
    try {
      const both = ["0.0.0.0", "::"].map((address) => ({ ...HTTP, address, port }));
      expect((await open(both, ["10.1.1.1"])).urls).toEqual([`http://10.1.1.1:${port}`]);
      await expect(open([{ ...HTTP, address: "::", port }])).rejects.toThrow(`http://[::]:${port}`);
    } finally {
      listen.mockRestore();
    }
  });

  test("a port in use is named in the error, and other listeners are closed", async () => {
    const taken = createServer();
    taken.listen(0, "127.0.0.1");
    await once(taken, "listening");
    const { port } = taken.address() as { port: number };
    const path = join(directory, "s");
    await expect(
      open([
        { type: "unix", path },
        { ...HTTP, port },
      ]),
    ).rejects.toThrow(`cannot listen on http://127.0.0.1:${port}`);
    await expect(stat(path)).rejects.toThrow("ENOENT");
    taken.close();
  });

  test("every listener has a connection limit and an idle timeout", async () => {
    const listen = vi.spyOn(Server.prototype, "listen");
    await open([HTTPS, HTTP, { type: "unix", path: join(directory, "s") }]);
    const limits = listen.mock.contexts.map((server) => {
      const { maxConnections, timeout } = server as HttpServer;
      return [maxConnections, timeout];
    });
    listen.mockRestore();
    expect(limits).toEqual(Array.from({ length: 3 }, () => [HTTP_CONNECTIONS_MAX, 900_000]));
  });

  test("a new certificate applies to new connections and keeps existing ones open", async () => {
    const listeners = await open([HTTPS]);
    const connectForFingerprint = async (): Promise<[TLSSocket, string]> => {
      const socket = tlsConnect({ port: portOf(listeners.urls[0]), rejectUnauthorized: false });
      await once(socket, "secureConnect");
      return [socket, socket.getPeerX509Certificate()?.fingerprint256 ?? ""];
    };
    const [early, former] = await connectForFingerprint();
    const other = await certificateIn(await mkdtemp(join(directory, "other-")));
    listeners.setCertificate(other);
    const [late, shown] = await connectForFingerprint();
    expect(shown).toBe(new X509Certificate(other.certificate).fingerprint256);
    expect(shown).not.toBe(former);
    early.write("GET /v1/bootstrap HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    const [response] = (await once(early, "data")) as [Buffer];
    expect(response.toString()).toContain("HTTP/1.1 200");
    for (const socket of [early, late]) socket.destroy();
  });

  test("plain HTTP on the HTTPS port gets 400 with a hint", async () => {
    const { urls } = await open([HTTPS]);
    const response = await call(httpRequest, {
      host: "127.0.0.1",
      port: portOf(urls[0]),
      path: "/v1/bootstrap",
    });
    expect([response.status, response.body]).toEqual([
      400,
      expect.stringContaining("begin the URL with https://"),
    ]);
  });

  test("a client that offers HTTP/1.0 alone is served", async () => {
    const { urls } = await open([HTTPS]);
    const socket = tlsConnect({
      port: portOf(urls[0]),
      rejectUnauthorized: false,
      ALPNProtocols: ["http/1.0"],
    });
    await once(socket, "secureConnect");
    expect(socket.alpnProtocol).toBe("http/1.0");
    socket.write("GET /v1/bootstrap HTTP/1.0\r\n\r\n");
    const [response] = (await once(socket, "data")) as [Buffer];
    expect(response.toString()).toContain("200 OK");
    socket.destroy();
  });

  test("TLS before 1.2 is refused", async () => {
    const { urls } = await open([HTTPS]);
    const socket = tlsConnect({
      host: "127.0.0.1",
      port: portOf(urls[0]),
      rejectUnauthorized: false,
      minVersion: "TLSv1",
      maxVersion: "TLSv1.1",
      ciphers: "DEFAULT@SECLEVEL=0",
    });
    await expect(once(socket, "secureConnect")).rejects.toThrow();
  });
});

describe("the unix socket", () => {
  test("has mode 0660 and grants admin access without credentials", async () => {
    await api.createCluster();
    const path = join(directory, "s");
    const { urls } = await open([{ type: "unix", path }, HTTP]);
    expect(((await stat(path)).mode & 0o777).toString(8)).toBe("660");
    expect((await call(httpRequest, { socketPath: path, path: "/muster/v1/status" })).status).toBe(200);
    const removed = await call(httpRequest, {
      socketPath: path,
      method: "DELETE",
      path: "/muster/v1/members/nobody",
    });
    expect([removed.status, JSON.parse(removed.body).error.code]).toEqual([404, "member_not_found"]);
    // The same app still requires credentials over TCP.
    const tcp = await call(httpRequest, {
      host: "127.0.0.1",
      port: portOf(urls[0]),
      path: "/muster/v1/status",
    });
    expect(tcp.status).toBe(401);
  });

  test("can be the only listener that accepts a bootstrap", async () => {
    await api[Symbol.asyncDispose]();
    api = new FakeApi({ bootstrapSocketOnly: true });
    const socketPath = join(directory, "s");
    const { urls } = await open([{ type: "unix", path: socketPath }, HTTP]);
    const create = { method: "POST", path: "/v1/bootstrap/create_cluster" };
    const refused = await call(httpRequest, { ...create, host: "127.0.0.1", port: portOf(urls[0]) });
    expect(refused.status).toBe(403);
    // The socket request is authorized and fails only because its body is empty.
    const taken = await call(httpRequest, { ...create, socketPath });
    expect([taken.status, JSON.parse(taken.body).error_code]).toEqual([400, "config_error"]);
  });

  test("replaces a stale socket left by a killed agent", async () => {
    const path = join(directory, "s");
    const left = createServer();
    left.listen(`${path}.old`);
    await once(left, "listening");
    // Node unlinks the socket's original path on close, so renaming leaves a stale file, as `kill -9` does.
    await rename(`${path}.old`, path);
    await new Promise((resolve) => left.close(resolve));
    expect((await stat(path)).isSocket()).toBe(true);
    await open([{ type: "unix", path }]);
    expect((await call(httpRequest, { socketPath: path, path: "/v1/bootstrap" })).status).toBe(200);
  });

  test("does not replace a socket that another process listens on", async () => {
    const path = join(directory, "s");
    const other = createServer();
    other.listen(path);
    await once(other, "listening");
    await expect(open([{ type: "unix", path }])).rejects.toThrow(`${path} is in use by another process`);
    expect((await stat(path)).isSocket()).toBe(true);
    await new Promise((resolve) => other.close(resolve));
  });

  test("does not replace a regular file", async () => {
    const path = join(directory, "s");
    await writeFile(path, "precious");
    await expect(open([{ type: "unix", path }])).rejects.toThrow(`${path} exists and is not a socket`);
    expect(await readFile(path, "utf8")).toBe("precious");
  });

  test("is removed on shutdown", async () => {
    const path = join(directory, "s");
    const listeners = await open([{ type: "unix", path }]);
    await listeners.close(100);
    await expect(stat(path)).rejects.toThrow("ENOENT");
  });
});

/** Blocks linearizable reads until `go` is called. `handled` resolves once a read is blocked. */
function blockReadBarrier(): { readonly handled: Promise<void>; readonly go: () => void } {
  const [handled, go] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const readBarrier = api.registry.readBarrier.bind(api.registry);
  api.registry.readBarrier = async () => {
    handled.resolve();
    await go.promise;
    return readBarrier();
  };
  return { handled: handled.promise, go: () => go.resolve() };
}

describe("shutdown", () => {
  test("a running request is finished, then the connection is closed", async () => {
    const { urls } = await open([HTTP]);
    const agent = new Agent({ keepAlive: true });
    const { handled, go } = blockReadBarrier();
    const options = { host: "127.0.0.1", port: portOf(urls[0]), agent };
    const response = call(httpRequest, { ...options, path: "/v1/bootstrap?consistency=linearizable" });
    await handled;
    const closed = opened[0]?.close(10_000);
    go();
    const { status, headers } = await response;
    expect([status, headers.connection]).toEqual([200, "close"]);
    await closed;
    await expect(call(httpRequest, { ...options, path: "/v1/bootstrap" })).rejects.toThrow("ECONNREFUSED");
    agent.destroy();
  });

  test("serves connections in the accept backlog, on TCP and Unix listeners", async () => {
    const path = join(directory, "muster.sock");
    const listeners = await open([{ type: "unix", path }, HTTP]);
    const callers = [connect({ path }), connect({ host: "127.0.0.1", port: portOf(listeners.urls[0]) })];
    const responses = callers.map(async (caller) => {
      caller.write("GET /muster/v1/health/live HTTP/1.1\r\nhost: any\r\n\r\n");
      let text = "";
      for await (const chunk of caller) text += String(chunk);
      return text;
    });
    // The clients connect on the next tick; the server accepts them one event loop iteration later.
    await new Promise((resolve) => process.nextTick(resolve));
    await listeners.close(10_000);
    for (const response of await Promise.all(responses)) {
      expect(response).toMatch(/^HTTP\/1\.1 200 /);
      expect(response).toMatch(/^connection: close\r$/im);
    }
  });

  test("aborts a request that exceeds the grace period", async () => {
    const { urls } = await open([HTTP]);
    const { handled, go } = blockReadBarrier();
    const path = "/v1/bootstrap?consistency=linearizable";
    const response = call(httpRequest, { host: "127.0.0.1", port: portOf(urls[0]), path });
    const cut = expect(response).rejects.toThrow(/hang up|ECONNRESET/);
    await handled;
    await opened[0]?.close(50);
    await cut;
    go();
  });

  test("closes connections that have sent nothing, including before the TLS handshake", async () => {
    // Disable socket timeouts so that the TLS handshake timeout cannot be what closes the connections.
    const deadlines = vi.spyOn(Socket.prototype, "setTimeout").mockReturnThis();
    const { urls } = await open([HTTPS, HTTP]);
    const callers = urls.flatMap((url) => [0, 1, 2].map(() => connect(portOf(url), "127.0.0.1")));
    await Promise.all(callers.map((caller) => once(caller, "connect")));
    // Accept either a reset or an orderly close; `once` would reject on a reset.
    const closed = callers.map(
      (caller) => new Promise((resolve) => caller.resume().on("error", resolve).on("close", resolve)),
    );
    await opened[0]?.close(50);
    await Promise.all(closed);
    deadlines.mockRestore();
  });

  test("event streams are ended at once", async () => {
    await api.createCluster();
    const { urls } = await open([HTTP]);
    const stream = httpRequest({
      host: "127.0.0.1",
      port: portOf(urls[0]),
      path: "/muster/v1/events",
      headers: ADMIN,
    });
    stream.end();
    const [response] = (await once(stream, "response")) as [IncomingMessage];
    response.resume();
    const ended = once(response, "end");
    await opened[0]?.close(60_000);
    await ended;
  });
});

describe("listener handover on restart", () => {
  const REQUEST = "http.server.request.start";
  const path = (): string => join(directory, "muster.sock");

  /** Resolves once `count` more requests have arrived, whether or not they are handled. */
  function waitForRequests(count: number): Promise<void> {
    return new Promise((resolve) => {
      let left = count;
      const seen = (): void => {
        left -= 1;
        if (left > 0) return;
        unsubscribe(REQUEST, seen);
        setImmediate(resolve); // The diagnostics event precedes the server's.
      };
      subscribe(REQUEST, seen);
    });
  }

  /** Hands the listeners over to a new app, which is identifiable by its bootstrap idle reason. */
  async function startNextApp(former: Listeners): Promise<FakeApi> {
    const later = new FakeApi();
    later.bootstrap.state = { name: "idle", reason: "another life" };
    const deps = { app: later.app, clock: new SystemClock(), log: later.log };
    const listeners = new Listeners(deps, { listen: [], tls: null, hostAddresses: () => [] });
    opened.push(listeners);
    await listeners.start(former);
    return later;
  }

  const reasonIn = ({ body }: HttpResult): unknown => JSON.parse(body).bootstrap_status.reason;

  test("the old app finishes its requests, the new app gets held ones, and sockets stay open", async () => {
    const listeners = await open([{ type: "unix", path: path() }, HTTP]);
    const { urls, sockets } = listeners;
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    const kept = { host: "127.0.0.1", port: portOf(urls[0]), agent, path: "/v1/bootstrap" };
    const inode = (await stat(path())).ino;
    expect(reasonIn(await call(httpRequest, kept))).toBeUndefined();

    const { handled, go } = blockReadBarrier();
    const before = call(httpRequest, {
      socketPath: path(),
      path: "/v1/bootstrap?consistency=linearizable",
    });
    await handled;
    listeners.hold();
    const arrival = waitForRequests(2);
    const between = [
      call(httpRequest, kept),
      call(httpRequest, { socketPath: path(), path: "/v1/bootstrap" }),
    ];
    await arrival;
    const handedOn = listeners.handOver(10_000);
    go();
    expect(reasonIn(await before)).toBeUndefined();
    await handedOn;
    between.push(call(httpRequest, { ...kept, agent: false }));

    await startNextApp(listeners);
    expect((await Promise.all(between)).map(reasonIn)).toEqual(Array(3).fill("another life"));
    expect(reasonIn(await call(httpRequest, kept))).toBe("another life");
    expect([opened[1]?.urls, opened[1]?.sockets]).toEqual([urls, sockets]);
    expect((await stat(path())).ino).toBe(inode);
    agent.destroy();
  });

  test("aborts an old request that exceeds the grace period", async () => {
    const listeners = await open([HTTP]);
    const { handled, go } = blockReadBarrier();
    const options = { host: "127.0.0.1", port: portOf(listeners.urls[0]) };
    const response = call(httpRequest, { ...options, path: "/v1/bootstrap?consistency=linearizable" });
    const cut = expect(response).rejects.toThrow(/hang up|ECONNRESET/);
    await handled;
    await listeners.handOver(50);
    await cut;
    await startNextApp(listeners);
    expect(reasonIn(await call(httpRequest, { ...options, path: "/v1/bootstrap" }))).toBe("another life");
    go();
  });

  test("drops a held request whose client has disconnected", async () => {
    const listeners = await open([HTTP]);
    await listeners.handOver(1000);
    const body = JSON.stringify({
      cluster: { name: "my.cluster" },
      credentials: { username: "a", password: "long enough" },
    });
    const caller = connect({ host: "127.0.0.1", port: portOf(listeners.urls[0]) });
    const arrival = waitForRequests(1);
    const head = [
      "POST /v1/bootstrap/create_cluster HTTP/1.1",
      "host: any",
      "content-type: application/json",
    ];
    caller.write(`${head.join("\r\n")}\r\ncontent-length: ${body.length}\r\n\r\n${body}`);
    await arrival;
    const closed = once(caller, "close");
    caller.resume().end();
    await closed; // The server has detected the disconnect and closed the socket.
    const later = await startNextApp(listeners);
    expect(later.bootstrap.started).toEqual([]);
  });

  test("serves held requests if a shutdown follows instead", async () => {
    const listeners = await open([{ type: "unix", path: path() }]);
    listeners.hold();
    const arrival = waitForRequests(1);
    const response = call(httpRequest, { socketPath: path(), path: "/v1/bootstrap" });
    await arrival;
    await listeners.close(10_000);
    const { status, headers } = await response;
    expect([status, headers.connection]).toEqual([200, "close"]);
  });

  test("drops held requests if no app takes over in time", async () => {
    const deps = { app: api.app, clock: api.clock, log: api.log };
    const listeners = new Listeners(deps, { listen: [HTTP], tls: null, hostAddresses: () => [] });
    opened.push(listeners);
    await listeners.start();
    listeners.hold();
    const arrival = waitForRequests(1);
    const options = { host: "127.0.0.1", port: portOf(listeners.urls[0]), path: "/v1/bootstrap" };
    const responses = [call(httpRequest, options)];
    const hungUp = (response: Promise<HttpResult> | undefined) =>
      expect(response).rejects.toThrow(/hang up|ECONNRESET/);
    const first = hungUp(responses[0]);
    await arrival;
    await api.clock.advance(20_000);
    await first;
    await hungUp(call(httpRequest, options));
  });
});

describe("a client disconnect", () => {
  test("aborts a blocking read without logging an error", async () => {
    const { urls } = await open([HTTP]);
    const waiting = Promise.withResolvers<AbortSignal>();
    const gone = Promise.withResolvers<void>();
    api.registry.waitForIndex = (_index: number, options?: { readonly signal?: AbortSignal }) =>
      new Promise((_resolve, reject) => {
        const signal = options?.signal;
        if (signal === undefined) throw new Error("no signal was given");
        signal.addEventListener("abort", () => {
          reject(signal.reason as Error);
          gone.resolve();
        });
        waiting.resolve(signal);
      });
    const path = "/v1/bootstrap?min_index=99&wait=10m";
    const sent = httpRequest({ host: "127.0.0.1", port: portOf(urls[0]), path });
    sent.on("error", () => undefined);
    sent.end();
    expect((await waiting.promise).aborted).toBe(false);
    sent.destroy();
    await gone.promise;
    await opened[0]?.close(1000);
    expect(api.log.matching("request failed")).toEqual([]);
  });

  test("aborts a pending write, which the end of the body does not", async () => {
    await api.createCluster();
    const { urls } = await open([HTTP]);
    const submit = api.registry.submit.bind(api.registry);
    const [submitted, go] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    api.registry.submit = async (command, options) => {
      submitted.resolve();
      await go.promise;
      return submit(command, options);
    };
    const options = { host: "127.0.0.1", port: portOf(urls[0]), method: "POST", path: "/api/v1/zone" };
    const sent = httpRequest({ ...options, headers: ADMIN });
    sent.on("error", () => undefined);
    sent.end('{"name":"z"}');
    await submitted.promise;
    // Complete another request to ensure that the server has read the write's whole body.
    await call(httpRequest, { ...options, method: "GET", path: "/v1/bootstrap", headers: ADMIN });
    const signal = api.writes[0]?.signal;
    expect(signal?.aborted).toBe(false);
    sent.destroy();
    await expect.poll(() => signal?.aborted).toBe(true);
    go.resolve();
  });
});

describe("malformed requests", () => {
  async function raw(port: number, text: string): Promise<string> {
    const socket = connect(port, "127.0.0.1");
    socket.end(text);
    const chunks: Buffer[] = [];
    for await (const chunk of socket) chunks.push(chunk as Buffer);
    return Buffer.concat(chunks).toString();
  }

  test("returns 400 for non-HTTP data and 431 for oversized headers", async () => {
    const { urls } = await open([HTTP]);
    const port = portOf(urls[0]);
    expect(await raw(port, "HELO\r\n\r\n")).toMatch(/^HTTP\/1\.1 400 .*"bad_request"/s);
    const headers = `x: ${"y".repeat(20_000)}\r\n`;
    expect(await raw(port, `GET / HTTP/1.1\r\nhost: a\r\n${headers}\r\n`)).toMatch(
      /^HTTP\/1\.1 431 .*"too_large"/s,
    );
  });

  test("plain HTTP on the TLS port fails without affecting TLS clients", async () => {
    const { urls } = await open([HTTPS]);
    const port = portOf(urls[0]);
    expect(await raw(port, "GET / HTTP/1.1\r\nhost: a\r\n\r\n").catch(() => "")).not.toContain("200");
    const ca = tls.certificate;
    const response = await call(httpsRequest, {
      host: "127.0.0.1",
      port,
      path: "/v1/bootstrap",
      ca,
      agent: false,
    });
    expect(response.status).toBe(200);
  });
});
