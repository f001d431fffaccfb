import { expect, test } from "vitest";

import { socketDirectory } from "#agent/config/socket-directory.ts";

const directoryOf = (dataDir: string, ...paths: string[]) =>
  socketDirectory({
    dataDir,
    api: {
      listen: [
        { type: "tcp", scheme: "https", address: "0.0.0.0", port: 9443 },
        ...paths.map((path) => ({ type: "unix", path }) as const),
      ],
      advertise: [],
    },
  });

test("returns the directory of a host-wide socket", () => {
  expect(directoryOf("/var/lib/muster", "/run/muster/muster.sock")).toBe("/run/muster");
  expect(directoryOf("/var/lib/muster", "/var/lib/muster-socket/s")).toBe("/var/lib/muster-socket");
});

test.each([
  ["no socket", "/var/lib/muster", []],
  ["a socket in data_dir", "/tmp/a", ["/tmp/a/muster.sock"]],
  ["a socket below data_dir", "/tmp/a", ["/tmp/a/run/muster.sock"]],
  ["a socket next to data_dir", "/srv/muster-dev/agent-1/data", ["/srv/muster-dev/agent-1/muster.sock"]],
])("returns undefined with %s", (_what, dataDir, paths) => {
  expect(directoryOf(dataDir, ...paths)).toBeUndefined();
});

test("picks the first socket outside the agent's own directory", () => {
  expect(directoryOf("/data", "/data/s", "/run/a/s", "/run/b/s")).toBe("/run/a");
});
