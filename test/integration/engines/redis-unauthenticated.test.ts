import { once } from "node:events";
import { connect } from "node:net";

import { expect, test } from "vitest";

import { splitAddress } from "#agent/databases/engines/address.ts";
import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisServer, TESTER } from "./redis-server-fixture.ts";

// An application that is the default user looks like a stranger, unless it has named its connection.
test.each([
  { user: APPLICATION, silent: 85, left: 0 },
  { user: APPLICATION, silent: 50, left: 50 },
  { user: { ...APPLICATION, name: "default" }, silent: 85, left: 78 },
])(
  "of $silent unauthenticated connections in 100, with application user $user.name, $left are left",
  async ({ user, silent, left }) => {
    await using redis = await RedisServer.start({ lines: ["maxclients 100"] });
    await redisStateFile(redis.localStatePath).change({ ownUser: TESTER.name, password: TESTER.password });
    await redis.reopen();
    await redis.engine.configure({ user, replUser: null, cfg: {}, replicaSet: null });
    await using application = await redis.connect(user);
    await application.client.sendCommand(["CLIENT", "SETNAME", "worker"]);
    const { host, port } = splitAddress(redis.self.address);
    for (let n = 0; n < silent; n += 1) {
      const socket = connect(Number(port), host).on("error", () => {});
      socket.write("PING\r\n");
      await once(socket, "data");
    }
    await redis.engine.report();
    const clients = String(await redis.send(["CLIENT", "LIST"]));
    expect(clients.split("cmd=ping").length - 1).toBe(left);
    expect(await application.client.sendCommand(["SET", "a", "1"])).toBe("OK");
  },
);
