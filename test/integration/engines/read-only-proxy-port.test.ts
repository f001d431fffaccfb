import { once } from "node:events";
import { connect } from "node:tls";

import { createClient } from "redis";
import { afterEach, beforeEach, expect, test } from "vitest";

import { ReplicaSetPort } from "#agent/databases/proxy/replica-set-listener.ts";
import type { Route } from "#shared/databases/proxy/control-messages.ts";
import { REFUSED } from "#shared/databases/proxy/request-filter-interface.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { UnmanagedRedis } from "./unmanaged-redis-fixture.ts";
import { TarantoolHarness, TarantoolProcess } from "./tarantool-fixture.ts";
import { formReplicaSet, memberSpec } from "./tarantool-replica-set-helpers.ts";
import { ClientTls } from "#agent/databases/proxy/client-tls.ts";

// Tests a read-only proxy port that has fallen back to the primary. test/integration/engines/redis-durability.test.ts covers Redis with
// the registered login.

const host = "127.0.0.1";
const OTHER = { name: "other", password: "secret" };

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

async function readPort(to: number, readOnly: NonNullable<Route["readOnly"]>): Promise<number> {
  const port = await freePort();
  const set = new ReplicaSetPort(
    { admit: () => () => {}, onChange: () => {}, tls: new ClientTls() },
    { replicaset: "set", port, target: { host, port: to }, term: 0, safe: null, readOnly },
  );
  stack.defer(() => set.close());
  set.listen([host]);
  return port;
}

test("Tarantool serves reads and refuses writes", async () => {
  const primary = await stack.use(await TarantoolHarness.make()).start();
  await formReplicaSet([primary]);
  const plain = memberSpec(primary, [primary]);
  const desired = {
    ...plain,
    replicaSet: plain.replicaSet && { ...plain.replicaSet, hasReadPort: true as const },
  };
  await primary.engine.configure(desired);
  expect(await primary.engine.configure(desired)).toEqual([]);
  await primary.process.evalAsAdmin(`
    box.schema.user.create('other', {password = 'secret'})
    box.schema.user.grant('other', 'super')
    box.execute('CREATE TABLE t (id INT PRIMARY KEY)')`);
  const port = await readPort(Number(primary.self.address.split(":")[1]), {
    protocol: "iproto",
    login: APPLICATION,
  });
  const client = stack.use(await TarantoolProcess.startClient());
  const send = (request: string) =>
    client.evalAsAdmin(`return select(2, pcall(function() return ${request} end))`);
  const refusal = (request: string) =>
    client.evalAsAdmin(`return tostring(select(2, pcall(function() ${request} end)))`);

  for (const login of [OTHER, APPLICATION]) {
    await client.evalAsAdmin("db = require('net.box').connect(...)", `${host}:${port}`, {
      user: login.name,
      password: login.password,
    });
    expect(await refusal("db.space.kept:replace({'formed', 'no'})")).toContain(REFUSED);
    expect(await send("db:call('box.space.kept:count')")).toBe(1);
    expect(await send("db:execute('SELECT COUNT(*) FROM t').rows")).toEqual([[0]]);
  }
  for (const write of [
    "db:call('box.space.kept:delete', {'formed'})",
    "db:eval('box.space.kept:truncate()')",
    "db:eval('box.space.kept:drop()')",
    "db:execute('INSERT INTO t VALUES (1)')",
  ])
    expect(await refusal(write), write).toContain("denied");
  expect(await send("db.space.kept:get('formed')[2]")).toBe("yes");

  await primary.engine.configure(plain);
  expect(await primary.canLogIn({ ...APPLICATION, name: `${APPLICATION.name}:read` })).toBe(false);
});

test.each([
  ["without a registered login", null, {}],
  ["to the operator's own user", APPLICATION, { username: OTHER.name, password: OTHER.password }],
])("Redis serves reads and refuses writes %s", async (_, login, credentials) => {
  const primary = stack.use(await UnmanagedRedis.start(["user other on >secret ~* +@all"]));
  await primary.send(["SET", "a", "1"]);
  const port = await readPort(primary.port, { protocol: "resp", login });
  const client = await createClient({ socket: { host, port }, ...credentials }).connect();
  stack.defer(() => client.destroy());
  await expect(client.set("a", "2")).rejects.toThrow(REFUSED);
  await expect(client.multi().get("a").del("a").exec()).rejects.toThrow();
  await expect(client.eval("return redis.call('DEL', 'a')")).rejects.toThrow("read-only scripts");
  expect(await client.eval("return redis.call('GET', 'a')")).toBe("1");
  expect(await client.get("a")).toBe("1");
});

test.each([null, APPLICATION, { name: "default", password: "" }])("TLS reaches Redis: %j", async (login) => {
  const ca = await issueTestCertificate({ name: "authority", ca: true });
  const own = await issueTestCertificate({ name: "redis", issuer: ca, hosts: ["localhost"] });
  const lines = [
    "port 0",
    "tls-port PORT",
    "tls-auth-clients no",
    "tls-cert-file FOLDER/crt",
    "tls-key-file FOLDER/key",
  ];
  const primary = stack.use(
    await UnmanagedRedis.start(lines, { files: { crt: own.certificate, key: own.key } }),
  );
  const port = await readPort(primary.port, { protocol: "resp", login });
  const socket = connect({ host, port, ca: ca.certificate, servername: "localhost" });
  stack.defer(() => void socket.destroy());
  socket.write("DBSIZE\r\n");
  expect(String(await once(socket, "data"))).toBe(":0\r\n");
});
