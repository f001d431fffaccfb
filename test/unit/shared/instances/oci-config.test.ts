import { expect, test } from "vitest";

import { containerCommandOf, imageProcessOf } from "#shared/instances/oci-config.ts";

const passwd = "root:x:0:0::/root:/bin/sh\r\napp:x:1000:1001::/srv/app:/bin/sh\n";
const group = "app:x:1001:\nstaff:x:50:other,app\n";
const processOf = (config: object | null, architecture = "amd64") =>
  imageProcessOf({ config: JSON.stringify({ architecture, config }), passwd, group }, "amd64");

test("an image without settings runs as root in /", () => {
  expect(processOf(null)).toEqual({
    entrypoint: [],
    command: [],
    environment: { HOME: "/root" },
    user: { uid: 0, gid: 0, additionalGids: [] },
    cwd: "/",
    stopSignal: "TERM",
  });
});

test.each([
  ["app", 1000, 1001, [50], "/srv/app"],
  ["1000", 1000, 1001, [50], "/srv/app"],
  ["app:staff", 1000, 50, [], "/srv/app"],
  ["65532", 65_532, 0, [], "/"],
  ["7:8", 7, 8, [], "/"],
])("USER %s", (User, uid, gid, additionalGids, HOME) => {
  expect(processOf({ User })).toMatchObject({ user: { uid, gid, additionalGids }, environment: { HOME } });
});

test("another user replaces the image's, with its groups and home", () => {
  const config = JSON.stringify({ config: { User: "7:8" } });
  for (const text of [config, ""])
    expect(imageProcessOf({ config: text, passwd, group }, "amd64", "app")).toMatchObject({
      user: { uid: 1000, gid: 1001, additionalGids: [50] },
      environment: { HOME: "/srv/app" },
    });
});

test.each([
  [{}, ["/init", "serve"]],
  [{ command: ["work"] }, ["/init", "work"]],
  [{ entrypoint: ["sh"] }, ["sh"]],
  [{ entrypoint: ["sh"], command: ["work"] }, ["sh", "work"]],
  [{ entrypoint: [""], command: ["work"] }, ["work"]],
])("a container with %j runs %j", (own, command) => {
  expect(containerCommandOf({ entrypoint: ["/init"], command: ["serve"] }, own)).toEqual(command);
});

test("variables keep their equals signs, and may set HOME", () => {
  const { environment } = processOf({ Env: ["A=b=c", "EMPTY=", "HOME=/data", "BARE"] });
  expect(environment).toEqual({ A: "b=c", EMPTY: "", HOME: "/data" });
});

test.each([
  [{ User: "ghost" }, "amd64", "runs as the user ghost, which it does not define"],
  [{ User: "0:100000" }, "amd64", "IDs end at 65535"],
  [{ Cmd: "text" }, "amd64", "invalid configuration"],
  [{}, "arm64", "is built for arm64, but this host is amd64"],
])("%j on %s is refused", (config, architecture, reason) => {
  expect(() => processOf(config, architecture)).toThrow(reason);
});
