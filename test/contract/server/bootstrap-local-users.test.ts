import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { networkInterfaces } from "node:os";

import { describe, expect, onTestFinished, test } from "vitest";

import { localClients } from "#agent/host/clients/local-clients.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import type { ClientKind } from "#agent/ports/local-clients.ts";
import { MINIMAL_REQUEST } from "#test/contract/redis/bootstrap-examples.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";

// Tests which of a host's own users may bootstrap it.

const OTHER_UID = 65_534;
const HAS_IPV6 = (await readFile("/proc/net/if_inet6", "utf8").catch(() => "")).includes("lo");
const OWN_ADDRESSES = Object.values(networkInterfaces())
  .flatMap((entries = []) => entries)
  .filter(({ family }) => family === "IPv4")
  .map(({ address }) => address);

/** Returns the server's end of the connection that `open` makes. */
async function accept(host: string, open: (port: number) => void): Promise<Socket> {
  const server = createServer({ allowHalfOpen: true }).listen(0, host);
  await once(server, "listening");
  open((server.address() as AddressInfo).port);
  const [socket] = (await once(server, "connection")) as [Socket];
  server.close();
  onTestFinished(() => void socket.destroy());
  return socket;
}

/** Connects as another user, who closes the socket when the server ends the connection or writes a line. */
function acceptFrom(uid: number, host = "127.0.0.1"): Promise<Socket> {
  return accept(host, (port) =>
    spawn("bash", ["-c", `read -r </dev/tcp/${host}/${port}`], { uid, gid: uid, cwd: "/", stdio: "ignore" }),
  );
}

describe("the owner of a connection", () => {
  const hosts = [...OWN_ADDRESSES, ...(HAS_IPV6 ? ["::1", "::ffff:127.0.0.1"] : [])];
  test.each(hosts)("the agent's user is an administrator at %s", async (host) => {
    const socket = await accept(host, (port) => connect(port, host).resume());
    expect(await localClients().kindOf(socket)).toBe("administrator");
  });

  test("a client without a socket is remote only if its address is not this host's", async () => {
    const kindAt = (remoteAddress: string) =>
      localClients().kindOf({ localAddress: "127.0.0.1", localPort: 1, remoteAddress, remotePort: 2 });
    for (const address of ["127.3.2.1", "::1", ...OWN_ADDRESSES])
      expect(await kindAt(address)).toBe("unprivileged");
    expect(await kindAt("198.51.100.77")).toBe("remote");
  });

  // Only root can start a process as another user.
  describe.skipIf(process.getuid?.() !== 0)("other users", () => {
    test.each(OWN_ADDRESSES)("another user is unprivileged at %s", async (host) => {
      expect(await localClients().kindOf(await acceptFrom(OTHER_UID, host))).toBe("unprivileged");
    });

    test("a member of the group is an administrator, and a user without an account is not", async () => {
      const clients = localClients((await runTool(["id", "-gn", String(OTHER_UID)])).stdout.trim());
      expect(await clients.kindOf(await acceptFrom(OTHER_UID))).toBe("administrator");
      expect(await clients.kindOf(await acceptFrom(54_321))).toBe("unprivileged");
    });

    test("a closed socket, which the kernel lists as root's, is unprivileged", async () => {
      const socket = await acceptFrom(OTHER_UID);
      socket.resume().write("\n");
      await once(socket, "end");
      const port = socket.remotePort?.toString(16).toUpperCase().padStart(4, "0");
      const ofRoot = new RegExp(`^ *\\d+: \\w+:${port} (\\S+ +){5}0 `, "m");
      await expect.poll(() => readFile("/proc/net/tcp", "utf8")).toMatch(ofRoot);
      expect(await localClients().kindOf(socket)).toBe("unprivileged");
    });
  });
});

describe("a bootstrap", () => {
  const apiFor = (kindOf: () => Promise<ClientKind>) =>
    new FakeApi(
      { bootstrapAllowFrom: [{ address: "10.0.0.0", prefixLength: 8 }] },
      { localClients: { kindOf } },
    );

  test.each([
    "/v1/bootstrap/create_cluster",
    "/v1/bootstrap/join_cluster",
    "/v1/bootstrap/recover_cluster",
    "/v1/bootstrap/validate/recover_cluster",
    "/v1/boostrap/create_cluster",
    "/bootstrap/create_cluster",
    "/2/nodes",
  ])("at %s is refused to an unprivileged user, even in bootstrap.allow_from", async (url) => {
    await using api = apiFor(() => Promise.resolve("unprivileged"));
    for (const remoteAddress of ["127.0.0.1", "10.0.0.1"]) {
      const response = await api.app.inject({ method: "POST", url, payload: MINIMAL_REQUEST, remoteAddress });
      expect(response.statusCode).toBe(403);
      expect(response.body).toContain("sudo usermod -aG muster");
    }
    expect(api.bootstrap.started).toEqual([]);
  });

  test("needs a login if the host joins a cluster while its caller is identified", async () => {
    await using api: FakeApi = apiFor(() => api.createCluster().then(() => "remote"));
    const url = "/v1/bootstrap/recover_cluster";
    const response = await api.app.inject({ method: "POST", url, payload: {}, remoteAddress: "10.0.0.2" });
    expect(response.statusCode).toBe(401);
  });
});
