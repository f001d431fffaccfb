import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, describe, expect, test } from "vitest";

import { readConfig } from "#agent/config/read-config-sources.ts";
import type { Config } from "#agent/config/config.ts";

const dir = mkdtempSync(join(tmpdir(), "muster-config-"));
afterAll(() => rmSync(dir, { recursive: true }));

let files = 0;

/** Writes a configuration file and returns its path. */
function file(content: unknown): string {
  files += 1;
  const path = join(dir, `muster-${files}.json`);
  writeFileSync(
    path,
    typeof content === "string" || Buffer.isBuffer(content) ? content : JSON.stringify(content),
  );
  return path;
}

function config(argv: readonly string[], env: Record<string, string> = {}): Config {
  const outcome = readConfig(["--config", file({}), ...argv], env);
  if (outcome.type !== "run") throw new Error(JSON.stringify(outcome));
  return outcome.config;
}

function problems(argv: readonly string[], env: Record<string, string> = {}): readonly string[] {
  const outcome = readConfig(argv.includes("--config") ? argv : ["--config", file({}), ...argv], env);
  if (outcome.type !== "refused") throw new Error(JSON.stringify(outcome));
  return outcome.problems;
}

function printed(argv: readonly string[], env: Record<string, string> = {}): string {
  const outcome = readConfig(argv, env);
  if (outcome.type !== "print") throw new Error(JSON.stringify(outcome));
  return outcome.text;
}

test("a host cannot have its own CA for sites", () => {
  expect(readConfig(["--config", "/dev/null"], { MUSTER_ACME_ACCEPT_TERMS: "on" })).toEqual({
    type: "refused",
    problems: [expect.stringContaining("can be set only for the whole cluster")],
  });
});

describe("defaults", () => {
  test("an empty configuration yields all defaults", () => {
    expect(config([])).toEqual({
      name: hostname(),
      acme: { caFile: null },
      dataDir: "/var/lib/muster",
      api: {
        listen: [
          { type: "tcp", scheme: "https", address: "0.0.0.0", port: 9443 },
          { type: "tcp", scheme: "https", address: "::", port: 9443 },
          { type: "unix", path: "/run/muster/muster.sock" },
        ],
        advertise: [],
      },
      mesh: {
        listen: [
          { address: "0.0.0.0", port: 9444 },
          { address: "::", port: 9444 },
        ],
        advertise: [],
        seeds: [],
        beacon: true,
      },
      paths: { persistent: "/var/lib/muster/persist", ephemeral: "/var/lib/muster/tmp", bigstore: null },
      engines: [],
      services: [],
      instances: {
        imageSettings: [],
        directory: "/var/lib/muster/persist/instances",
        homeMb: 0,
        backupPauseS: 30,
        isTrial: false,
        volumeGroup: null,
        exports: "/var/lib/muster/persist/exports",
        shared: null,
      },
      balancer: null,
      database: {
        busyTimeoutMs: 30_000,
        endWithAgent: false,
        backups: {
          place: "/var/lib/muster/persist/databases",
          intervalMs: 86_400_000,
          keepMs: 604_800_000,
        },
        healthListen: ["0.0.0.0", "::"].map((address) => ({ address, port: 8008 })),
        portListen: ["0.0.0.0", "::"],
        isPortListenDefault: true,
      },
      serviceDownMs: 60_000,
      bootstrap: { allowFrom: [], socketOnly: false, openStatus: false, clockLimitMs: 5000 },
      backup: { intervalMs: 6 * 3_600_000 },
      log: { level: "info", format: "auto" },
      raft: { tickMs: 100, heartbeatTicks: 10, electionTicks: 18 },
      disk: { reserveBytes: 64 * 1024 * 1024 },
      password: { scryptN: 32_768 },
      ganeti: { users: null, domainSecret: null },
      balancing: { threads: 0, ipv6: "new", trusted: [] },
      network: {
        admitted: [],
        range: null,
        hasDirectDatabases: false,
        privateListeners: ["sentinel.listen", "database.health_listen"],
      },
      senlin: { webhooksTo: [], deletesInUse: false },
      sentinel: {
        listen: [26_379, 8001].flatMap((port) => ["0.0.0.0", "::"].map((address) => ({ address, port }))),
        passwordFile: null,
      },
      openstack: { identity: false },
    });
  });

  test("paths derive from the data directory and are absolute", () => {
    const { dataDir, paths } = config(["--data-dir", "data"]);
    expect(dataDir).toBe(join(process.cwd(), "data"));
    expect(paths.persistent).toBe(join(process.cwd(), "data", "persist"));
  });
});

test.each([
  ["refuse", false],
  ["detach", true],
])("senlin.delete_in_use: %s", (word, deletesInUse) => {
  const outcome = readConfig([], { MUSTER_SENLIN_DELETE_IN_USE: word });
  expect(outcome).toMatchObject({ config: { senlin: { deletesInUse } } });
});

test.each([
  ["members", { config: { network: { admitted: [] } } }],
  ["members,10.8.0.0/24,fd00::1", { config: { network: { admitted: ["10.8.0.0/24", "fd00::1/128"] } } }],
  ["member", { problems: [expect.stringContaining("member is neither `members` nor a network")] }],
  ["fe80::1%eth0", { problems: [expect.stringContaining("is neither")] }],
])("workload_ports_from: %s", (text, outcome) => {
  expect(readConfig([], { MUSTER_WORKLOAD_PORTS_FROM: text })).toMatchObject(outcome);
});

test("a listener that a setting names is not private", () => {
  expect(readConfig([], { MUSTER_SENTINEL_LISTEN: "0.0.0.0:26379" })).toMatchObject({
    config: { network: { privateListeners: ["database.health_listen"] } },
  });
});

describe("Sentinel listen addresses", () => {
  const listen = (...argv: string[]) =>
    config(argv).sentinel.listen.map(({ address, port }) => `${address} ${port}`);

  test("default to the API's addresses, skipping ports already configured", () => {
    const api = ["--api-listen", "https://10.0.0.1:9443", "--api-listen", "http://127.0.0.1:8001"];
    expect(listen(...api)).toEqual(["10.0.0.1 26379", "127.0.0.1 26379", "10.0.0.1 8001"]);
    expect(listen("--api-listen", "unix:/run/muster.sock")).toEqual([]);
  });

  test("can be overridden or disabled", () => {
    expect(listen("--sentinel-listen", "10.0.0.1:1000")).toEqual(["10.0.0.1 1000"]);
    const none = readConfig(["--config", file({ sentinel: { listen: [] } })], {});
    expect(none).toMatchObject({ config: { sentinel: { listen: [] } } });
    expect(readConfig(["--sentinel-listen", "10.0.0.1:9443"], {})).toMatchObject({
      problems: [expect.stringMatching(/conflicts with https:\/\/0\.0\.0\.0:9443/)],
    });
  });
});

describe("replica set port listen addresses", () => {
  const listen = (...argv: string[]) => config(argv).database.portListen;

  test("default to the API's addresses plus loopback", () => {
    expect(listen("--api-listen", "https://10.0.0.1:9443")).toEqual(["10.0.0.1", "127.0.0.1", "::1"]);
    expect(listen("--api-listen", "unix:/run/muster.sock")).toEqual(["127.0.0.1", "::1"]);
    // `npm start` runs several agents on one machine, each on its own loopback address.
    expect(listen("--api-listen", "https://127.0.0.2:9443")).toEqual(["127.0.0.2"]);
  });

  test("can be overridden or disabled", () => {
    expect(listen("--database-port-listen", "10.0.0.1")).toEqual(["10.0.0.1"]);
    const none = readConfig(["--config", file({ database: { port_listen: [] } })], {});
    expect(none).toMatchObject({ config: { database: { portListen: [] } } });
    expect(readConfig(["--database-port-listen", "10.0.0.1:80"], {})).toMatchObject({
      problems: [expect.stringMatching(/10\.0\.0\.1:80 is not an IP address/)],
    });
  });
});

describe("source precedence per key", () => {
  const content = {
    name: "from-file",
    log: { level: "debug" },
    mesh_listen: ["10.0.0.1:1"],
    raft: { tick_ms: 10 },
  };

  test("file, then environment, then flags", () => {
    const argv = ["--config", file(content), "--name", "from-flag"];
    const env = { MUSTER_NAME: "from-env", MUSTER_LOG_LEVEL: "warn", PATH: "/bin" };
    const outcome = readConfig(argv, env);
    expect(outcome).toMatchObject({
      type: "run",
      config: {
        name: "from-flag",
        log: { level: "warn" },
        mesh: { listen: [{ address: "10.0.0.1", port: 1 }] },
        raft: { tickMs: 10, heartbeatTicks: 100 },
      },
    });
  });

  test("`--config` overrides `MUSTER_CONFIG`", () => {
    const [one, two] = [file({ name: "one" }), file({ name: "two" })];
    expect(readConfig([], { MUSTER_CONFIG: one })).toMatchObject({ config: { name: "one" } });
    expect(readConfig(["--config", two], { MUSTER_CONFIG: one })).toMatchObject({ config: { name: "two" } });
  });

  test("lists: an array, commas, a flag given again; a later source replaces the whole list", () => {
    const listen = [
      { type: "unix", path: "/a" },
      { type: "tcp", scheme: "http", address: "::1", port: 80 },
    ];
    expect(config([], { MUSTER_API_LISTEN: "unix:/a, http://[::1]:80" }).api.listen).toEqual(listen);
    const flags = ["--api-listen", "unix:/a", "--api-listen=http://[::1]:80"];
    expect(config(flags, { MUSTER_API_LISTEN: "unix:/b" }).api.listen).toEqual(listen);
  });

  test("`--print-config` output round-trips", () => {
    const argv = ["--data-dir", "/d", "--bigstore-path", "/flash", "--raft-tick-ms=25", "--name", "n"];
    const text = printed(["--config", file({}), ...argv, "--print-config"]);
    expect(readConfig(["--config", file(text)], {})).toHaveProperty("config", config(argv));
  });
});

describe("validation names the setting and its source", () => {
  test.each<[string, readonly string[], Record<string, string>, RegExp]>([
    [
      "unknown flag",
      ["--mesh-lisen", "1.1.1.1:1"],
      {},
      /^--mesh-lisen is not a known flag; did you mean --mesh-listen\?$/,
    ],
    [
      "unknown variable",
      [],
      { MUSTER_NAMES: "x" },
      /^MUSTER_NAMES is not a known variable; did you mean MUSTER_NAME\?$/,
    ],
    ["positional argument", ["start"], {}, /^start: unexpected argument; `muster agent` accepts only flags/],
    ["flag without value", ["--name"], {}, /^--name needs a value$/],
    ["flag swallowed as a value", ["--name", "--log-level", "info"], {}, /^--name needs a value$/],
    ["repeated flag", ["--name=a", "--name=b"], {}, /^--name is given twice$/],
    ["non-integer", [], { MUSTER_RAFT_TICK_MS: "1.5" }, /^MUSTER_RAFT_TICK_MS: "1.5" must be integer$/],
    ["out of bounds", ["--raft-tick-ms", "1"], {}, /^--raft-tick-ms: 1 must be >= 5$/],
    [
      "invalid enum value",
      ["--log-level", "loud"],
      {},
      /^--log-level: "loud" is not one of trace, debug, info, warn, error$/,
    ],
    ["invalid host name", ["--name", "a b"], {}, /^--name: "a b" is not a valid host name; set one/],
    [
      "listener by name",
      ["--api-listen", "https://localhost:1"],
      {},
      /^--api-listen: https:\/\/localhost:1 is not a valid listener/,
    ],
    ["port too large", ["--api-listen", "https://127.0.0.1:65536"], {}, /^--api-listen: /],
    ["relative socket", ["--api-listen", "unix:muster.sock"], {}, /absolute path/],
    ["socket path too long", ["--api-listen", `unix:/${"x".repeat(107)}`], {}, /too long for a unix socket/],
    [
      "mesh address without port",
      ["--mesh-listen", "10.0.0.1"],
      {},
      /^--mesh-listen: 10.0.0.1 is not ADDR:PORT/,
    ],
    ["IPv6 without brackets", ["--mesh-listen", "::1:9444"], {}, /^--mesh-listen: /],
    [
      "seed without port",
      ["--mesh-seeds", "mesh.example.com"],
      {},
      /^--mesh-seeds: mesh.example.com is not NAME:PORT/,
    ],
    ["bad seed address", ["--mesh-seeds", "10.0.0.256:9444"], {}, /^--mesh-seeds: 10.0.0.256:9444 is not /],
    ["seed at port 0", ["--mesh-seeds", "10.0.0.2:0"], {}, /^--mesh-seeds: /],
    [
      "balancer by name",
      ["--balancer-listen", "www"],
      {},
      /^--balancer-listen: www is not an IP address or "off"$/,
    ],
    [
      "beacon neither on nor off",
      ["--mesh-beacon", "yes"],
      {},
      /^--mesh-beacon: "yes" is not one of on, off/,
    ],
    ["bad CIDR", ["--bootstrap-allow-from", "10.0.0.0/33"], {}, /^--bootstrap-allow-from: 10.0.0.0\/33/],
    ["bad URL", ["--api-advertise", "host:9443"], {}, /^--api-advertise: host:9443 is not a URL/],
    [
      "nothing to listen on",
      [],
      { MUSTER_API_LISTEN: "" },
      /^MUSTER_API_LISTEN: needs at least one listener$/,
    ],
  ])("%s", (_, argv, env, message) => {
    expect(problems(argv, env)).toEqual([expect.stringMatching(message)]);
  });

  test("rejects unknown keys in the file, including nested ones", () => {
    const path = file({ mesh_lisen: ["0.0.0.0:1"], log: { levle: "info" }, raft: 7 });
    expect(problems(["--config", path])).toEqual([
      `${path}: \`mesh_lisen\` is not a known key; did you mean mesh_listen?`,
      `${path}: \`log.levle\` is not a known key; did you mean log.level?`,
      `${path}: \`raft\` is not a known key`,
    ]);
  });

  test("a value of the wrong type in the file", () => {
    const path = file({ data_dir: { a: 1 } });
    expect(problems(["--config", path])).toEqual([`${path}: \`data_dir\`: {"a":1} must be string`]);
  });

  test("rejects an explicit file that is missing, malformed or not an object", () => {
    expect(problems(["--config", "/nowhere/muster.json"])).toEqual([
      "/nowhere/muster.json: cannot be read (ENOENT)",
    ]);
    expect(problems(["--config", file("{")])[0]).toContain("is not JSON");
    expect(problems(["--config", file("[]")])[0]).toContain("must contain one JSON object");
  });

  test("accepts BOMs, UTF-16, CRLF and comments, but not Latin-1", () => {
    const text =
      '{\r\n  // of this host\r\n  "name": "hé-9", # not a name\r\n  "backup": { "interval_h": 3 }\r\n}\r\n';
    const name = text.replace("hé-9", "h9");
    for (const bytes of [
      Buffer.from(`\uFEFF${name}`),
      Buffer.from(`\uFEFF${name}`, "utf16le"),
      Buffer.from(`\uFEFF${name}`, "utf16le").swap16(),
    ]) {
      const resolved = JSON.parse(printed(["--config", file(bytes), "--print-config"])) as unknown;
      expect(resolved).toMatchObject({ name: "h9", backup: { interval_h: 3 } });
    }
    const legacy = file(Buffer.from(text, "latin1"));
    expect(problems(["--config", legacy])).toEqual([
      `${legacy}: is neither UTF-8 nor UTF-16 (line 3); save it as UTF-8`,
    ]);
  });

  test("reports line and column for duplicate keys and syntax errors", () => {
    const twice = file('{"name": "a",\n "log": {"level": "info"},\n "name": "b"}');
    expect(problems(["--config", twice])).toEqual([`${twice}: \`name\` is given twice: line 3, column 2`]);
    const broken = file('{"name": "a",\n "log": {"level": "info"},,}');
    expect(problems(["--config", broken])).toEqual([`${broken}: is not JSON: line 2, column 28`]);
  });

  test("normalizes case, whitespace and numeric strings, and accepts trailing commas", () => {
    const typed = file(
      '{"log": {"level": " INFO "}, "backup": {"interval_h": "3"}, "mesh_seeds": ["a.example:1",],}',
    );
    const plain = file({ log: { level: "info" }, backup: { interval_h: 3 }, mesh_seeds: ["a.example:1"] });
    const resolved = [typed, plain].map((path) => printed(["--config", path, "--print-config"]));
    expect(resolved[0]).toBe(resolved[1]);
    expect(printed(["--config", file("\n"), "--print-config"])).toBe(
      printed(["--config", file({}), "--print-config"]),
    );
  });

  test("treats null and empty values as unset", () => {
    const path = file({ name: null, mesh_beacon: null });
    const resolved = JSON.parse(
      printed(["--config", path, "--print-config"], { MUSTER_DATA_DIR: "" }),
    ) as unknown;
    expect(resolved).toMatchObject({ name: hostname(), mesh_beacon: "on", data_dir: "/var/lib/muster" });
  });
});

test("ignores `MUSTER_*` service variables injected by container platforms", () => {
  const platformEnv = {
    MUSTER_PORT: "tcp://10.0.0.1:9443",
    MUSTER_SERVICE_HOST: "10.0.0.1",
    MUSTER_SERVICE_PORT: "9443",
    MUSTER_SERVICE_PORT_HTTPS: "9443",
    MUSTER_PORT_9443_TCP: "tcp://10.0.0.1:9443",
    MUSTER_PORT_9443_TCP_ADDR: "10.0.0.1",
    MUSTER_API_SERVICE_HOST: "10.0.0.1",
    MUSTER_API_PORT: "tcp://10.0.0.1:9443",
    MUSTER_NAME: "/web/muster",
    MUSTER_ENV_PATH: "/bin",
  };
  expect(config([], platformEnv)).toEqual(config([]));
  expect(problems([], { MUSTER_PORT: "9443" })).toHaveLength(1);
  expect(config([], { MUSTER_NAME: "h1.example." }).name).toBe("h1.example");
});

describe("conflicting settings", () => {
  test.each<[string, readonly string[], string]>([
    [
      "API and mesh on one port",
      ["--api-listen", "https://10.0.0.1:9444"],
      "mesh_listen (default): 0.0.0.0:9444 conflicts with https://10.0.0.1:9444 (--api-listen); use another address or port",
    ],
    [
      "a wildcard and an address of the same port",
      ["--mesh-listen", "0.0.0.0:7", "--mesh-listen", "127.0.0.1:7"],
      "--mesh-listen: 127.0.0.1:7 conflicts with 0.0.0.0:7 (--mesh-listen); use another address or port",
    ],
    [
      "one address written in two ways",
      ["--mesh-listen", "[::1]:7", "--mesh-listen", "[0:0::1]:7"],
      "--mesh-listen: [0:0::1]:7 conflicts with [::1]:7 (--mesh-listen); use another address or port",
    ],
    [
      "socket-only bootstrap without a socket",
      ["--bootstrap-callers", "socket", "--api-listen", "https://127.0.0.1:9443"],
      "--bootstrap-callers: the value `socket` needs a unix socket in api_listen",
    ],
    [
      "socket-only bootstrap with allowed networks",
      ["--bootstrap-callers", "socket", "--bootstrap-allow-from", "10.0.0.0/8"],
      "--bootstrap-allow-from: must be empty while bootstrap.callers is socket",
    ],
    [
      "one socket twice",
      ["--api-listen", "unix:/a", "--api-listen", "unix:/a"],
      "--api-listen: lists the same unix socket twice",
    ],
    [
      "one path for two purposes",
      ["--persistent-path", "/x", "--ephemeral-path", "/x/"],
      "--ephemeral-path: /x is already used as persistent_path; choose another directory",
    ],
    [
      "election timeout too short",
      ["--raft-election-ms", "800"],
      "--raft-election-ms: must be at least 1.5 times raft.heartbeat_ms",
    ],
    [
      "heartbeat between ticks",
      ["--raft-heartbeat-ms", "120"],
      "--raft-heartbeat-ms: must be a multiple of raft.tick_ms (100)",
    ],
    ["scrypt cost", ["--password-scrypt-n", "20000"], "--password-scrypt-n: must be a power of two"],
  ])("%s", (_, argv, message) => {
    expect(problems(argv)).toEqual([message]);
  });

  test("IPv4 and IPv6 wildcards can coexist, and [::] alone covers both", () => {
    const listenAddresses = (...argv: string[]): readonly string[] => {
      const { mesh, api } = config(["--api-listen", "https://127.0.0.1:1", ...argv]);
      return [...mesh.listen, ...api.listen].map((at) => ("address" in at ? `${at.address} ${at.port}` : ""));
    };
    const both = ["0.0.0.0 7", ":: 7", "127.0.0.1 1"];
    expect(listenAddresses("--mesh-listen", "0.0.0.0:7", "--mesh-listen", "[::]:7")).toEqual(both);
    expect(listenAddresses("--mesh-listen", "[::]:7").toSorted()).toEqual(both.toSorted());
    expect(listenAddresses("--mesh-listen", "[::]:1")).toEqual([":: 1", "127.0.0.1 1"]);
    const { api } = config(["--api-listen", "https://[0::]:8"]);
    expect(api.listen.map((at) => ("address" in at ? at.address : ""))).toEqual(["0::", "0.0.0.0"]);
  });

  test("port 0 and distinct addresses never conflict", () => {
    config(["--api-listen", "https://0.0.0.0:0", "--mesh-listen", "0.0.0.0:0"]);
    config(["--api-listen", "https://127.0.0.1:1", "--mesh-listen", "127.0.0.2:1"]);
  });
});

describe("an object store for backups of databases", () => {
  const at = (endpoint: string) => ["--database-backup-s3-endpoint", endpoint];
  const endpointFlags = at("https://s3.example.com");
  const rest = ["--database-backup-s3-bucket", "ours", "--database-backup-s3-key-file", "/srv/key"];

  test("is off by default and has a default region and prefix", () => {
    expect(config([]).database.backups.bucket).toBeUndefined();
    expect(config([...endpointFlags, ...rest]).database.backups.bucket).toEqual({
      endpoint: new URL("https://s3.example.com"),
      region: "us-east-1",
      bucket: "ours",
      prefix: "muster",
      inHostName: false,
      keyFile: "/srv/key",
    });
  });

  test("requires a bucket, a key file and a URL without path or credentials", () => {
    expect(problems(endpointFlags)).toEqual([
      expect.stringMatching(/backup_s3_bucket.* is needed for backups in an object store/),
      expect.stringMatching(/backup_s3_key_file.* is needed/),
    ]);
    for (const url of ["s3.example.com", "ftp://a", "https://a/bucket", "https://key:secret@a"]) {
      const [problem, ...more] = problems([...at(url), ...rest]);
      expect([problem, more]).toEqual([expect.stringContaining("must be a URL like https://s3"), []]);
      expect(problem).not.toContain("secret");
    }
  });
});

describe("engines", () => {
  const TARANTOOL = { engine: "tarantool", name: "tnt1", work_dir: "/srv/tnt1", listen: "127.0.0.1:3301" };
  const REDIS = {
    engine: "redis",
    name: "cache",
    uuid: "cc6568a2-63ca-413d-8e39-704b20adb7ae",
    work_dir: "/srv/cache/",
    listen: "[::1]:6379",
    managed: false,
  };
  const read = [
    {
      engine: "tarantool",
      name: "tnt1",
      uuid: null,
      workDir: "/srv/tnt1",
      listen: { address: "127.0.0.1", port: 3301 },
      command: null,
      managed: true,
    },
    {
      engine: "redis",
      name: "cache",
      uuid: REDIS.uuid,
      workDir: "/srv/cache",
      listen: { address: "::1", port: 6379 },
      command: null,
      managed: false,
    },
  ];

  test("are read from the file, also from one that begins with a byte-order mark", () => {
    const text = JSON.stringify({ engines: [TARANTOOL, REDIS] }, null, "\t").replaceAll("\n", "\r\n");
    for (const content of [text, `\uFEFF${text}`]) {
      expect(readConfig(["--config", file(content)], {})).toMatchObject({ config: { engines: read } });
    }
  });

  test("are read from a variable or a flag as JSON, and printed as they were given", () => {
    const text = JSON.stringify([TARANTOOL, REDIS]);
    expect(config([], { MUSTER_ENGINES: text }).engines).toEqual(read);
    expect(config(["--engines", text]).engines).toEqual(read);
    const output = printed(["--config", file({}), "--engines", text, "--print-config"]);
    expect(readConfig(["--config", file(output)], {})).toMatchObject({ config: { engines: read } });
  });

  test("accept credential files for an unmanaged Redis", () => {
    const files = { login_file: "/etc/muster/cache.login", tls_ca_file: "/etc/redis/ca.crt" };
    const text = JSON.stringify([{ ...REDIS, ...files }]);
    expect(config(["--engines", text]).engines).toEqual([{ ...read[1], files }]);
  });

  const other = { ...TARANTOOL, name: "tnt2", work_dir: "/srv/tnt2", listen: "127.0.0.1:3302" };
  test.each<[string, unknown, readonly string[]]>([
    ["a non-array", TARANTOOL, [expect.stringContaining("must be array") as string]],
    ["a non-object", ["tnt1"], [expect.stringMatching(/entry 1 is not an object/) as string]],
    [
      "missing keys",
      [{ name: "tnt1" }],
      ["engine", "work_dir", "listen"].map((key) => `entry 1 (tnt1): \`${key}\` is missing`),
    ],
    [
      "a misspelled key",
      [{ ...TARANTOOL, workdir: "/srv" }],
      ["entry 1 (tnt1): `workdir` is not a known key; did you mean work_dir?"],
    ],
    [
      "an unknown engine",
      [TARANTOOL, { ...other, engine: "mysql" }],
      ['entry 2 (tnt2): `engine`: "mysql" is not one of tarantool, redis'],
    ],
    [
      "an invalid uuid",
      [{ ...TARANTOOL, uuid: "uuid-1" }],
      ['entry 1 (tnt1): `uuid`: "uuid-1" is not a UUID in lower case'],
    ],
    [
      "a name for a listener",
      [{ ...TARANTOOL, listen: "localhost:3301" }],
      [expect.stringMatching(/`listen`: "localhost:3301" is not ADDR:PORT/) as string],
    ],
    [
      "port 0",
      [{ ...TARANTOOL, listen: "127.0.0.1:0" }],
      [expect.stringMatching(/`listen`: "127.0.0.1:0" is not ADDR:PORT/) as string],
    ],
    [
      "a relative path",
      [{ ...TARANTOOL, work_dir: "tnt1" }],
      ['entry 1 (tnt1): `work_dir`: "tnt1" is not an absolute path'],
    ],
    [
      "a string command",
      [{ ...TARANTOOL, command: "tarantool init.lua" }],
      [expect.stringMatching(/is not a list of a program and its arguments/) as string],
    ],
    [
      "a command for an unmanaged engine",
      [{ ...TARANTOOL, command: ["tarantool"], managed: false }],
      [expect.stringMatching(/`managed` is false/) as string],
    ],
    [
      "an inline login (redacted)",
      [{ ...REDIS, login_file: "default:secret" }],
      ['entry 1 (cache): `login_file`: "********" is not an absolute path'],
    ],
    [
      "a login for a Tarantool",
      [{ ...TARANTOOL, login_file: "/etc/muster/login" }],
      [expect.stringMatching(/`login_file` applies only to Redis/) as string],
    ],
    [
      "renamed commands for a managed Redis",
      [{ ...REDIS, managed: true, renamed_commands_file: "/etc/redis/redis.conf" }],
      [
        expect.stringMatching(
          /`renamed_commands_file` applies only to a Redis that is configured outside muster/,
        ) as string,
      ],
    ],
    [
      "a certificate without its key and CA",
      [{ ...REDIS, tls_cert_file: "/etc/redis/tls.crt" }],
      [
        "entry 1 (cache): `tls_cert_file` and `tls_key_file` must be set together",
        "entry 1 (cache): `tls_ca_file` is missing",
      ],
    ],
    ["a duplicate name", [TARANTOOL, { ...other, name: "tnt1" }], ["two databases have the name tnt1"]],
    [
      "a duplicate work_dir",
      [TARANTOOL, { ...other, work_dir: "/srv/tnt1/" }],
      ["two databases have the work_dir /srv/tnt1"],
    ],
    [
      "the agent's data_dir",
      [{ ...TARANTOOL, work_dir: "/var/lib/muster" }],
      ["/var/lib/muster is already used as data_dir; choose another directory"],
    ],
    [
      "a duplicate listener",
      [TARANTOOL, { ...other, listen: "0.0.0.0:3301" }],
      ["0.0.0.0:3301 of tnt2 conflicts with 127.0.0.1:3301 of tnt1 (--engines); use another address or port"],
    ],
  ])("rejects %s with a specific error", (_, engines, rules) => {
    const path = file({ engines });
    const expected = rules.map((rule) => (typeof rule === "string" ? `${path}: \`engines\`: ${rule}` : rule));
    expect(problems(["--config", path])).toEqual(expected);
  });

  test("rejects a flag value that is not JSON", () => {
    expect(problems(["--engines", "tnt1"])).toEqual(['--engines: "tnt1" must be array']);
  });
});

describe("informational flags", () => {
  test("--help names every flag; --version is the version", () => {
    const help = printed(["--help", "--nonsense"]);
    for (const flag of ["--config", "--data-dir", "--api-listen", "--raft-tick-ms", "--print-config"]) {
      expect(help).toContain(flag);
    }
    expect(printed(["--version"])).toMatch(/^\d+\.\d+\.\d+$/);
  });
});

describe("services", () => {
  const WEB = { binary: "nginx", cluster: "web", check: { http: "http://127.0.0.1/" }, interval_s: 5 };

  test("are read from files with CRLF, a BOM or UTF-16", () => {
    const text = JSON.stringify({ services: [WEB] }, null, "\t").replaceAll("\n", "\r\n");
    const path = file("");
    for (const content of [
      Buffer.from(text),
      Buffer.from(`\uFEFF${text}`),
      Buffer.from(`\uFEFF${text}`, "utf16le"),
    ]) {
      writeFileSync(path, content);
      expect(readConfig(["--config", path], {})).toMatchObject({
        config: { services: [{ name: "nginx", cluster: "web", intervalMs: 5000 }] },
      });
    }
  });

  test.each<[string, unknown, string]>([
    ["a non-object", ["nginx"], "entry 1 is not an object like"],
    [
      "a misspelled key",
      [WEB, { ...WEB, intervall_s: 5 }],
      "entry 2 (nginx): `intervall_s` is not a known key",
    ],
    ["a duplicate name", [WEB, WEB], "two services have the name nginx; give one of them another `name`"],
    ["the agent's name", [{ ...WEB, name: "muster-agent" }], "two services have the name muster-agent"],
  ])("rejects %s with a specific error", (_, services, rule) => {
    const path = file({ services });
    expect(problems(["--config", path])[0]).toContain(`${path}: \`services\`: ${rule}`);
  });
});

describe("images", () => {
  const WEB = { name: "web", command: ["/usr/bin/nginx", "-g", "daemon off;"] };

  test("define exactly what instances may run on this host", () => {
    const images = JSON.stringify([
      { ...WEB, user: "www-data" },
      { name: "none", kind: "fake" },
    ]);
    expect(config(["--persistent-path", "/srv"], { MUSTER_IMAGES: images }).instances).toEqual({
      imageSettings: [
        { ...WEB, kind: "process", user: "www-data" },
        { name: "none", kind: "fake", command: null, user: null },
      ],
      directory: "/srv/instances",
      homeMb: 0,
      backupPauseS: 30,
      isTrial: false,
      volumeGroup: null,
      exports: "/srv/exports",
      shared: null,
    });
  });

  test.each<[string, unknown, string]>([
    ["a non-object", ["web"], "entry 1 is not an object like"],
    ["a missing command", [{ name: "web" }], "entry 1 (web): `command` is missing"],
    ["a string command", [{ ...WEB, command: "nginx" }], 'entry 1 (web): `command`: "nginx" is not a list'],
    [
      "an image from a server without a checksum",
      [{ name: "a", image: "https://example.com/a" }],
      "entry 1 (a): `checksum` is missing",
    ],
    [
      "both definition and image",
      [{ name: "a", definition: "/srv/os", image: "/srv/a" }],
      "entry 1 (a): `definition` and `image` cannot be used together",
    ],
    [
      "a relative definition path",
      [{ name: "a", definition: "noop" }],
      'entry 1 (a): `definition`: "noop" is not the absolute path',
    ],
    [
      "a VM with a command",
      [{ ...WEB, kind: "vm", image: "/srv/a" }],
      "entry 1 (web): `command` does not apply to a virtual machine",
    ],
    [
      "a container without an image",
      [{ name: "a", kind: "container", command: ["a"] }],
      "entry 1 (a): `image` is missing",
    ],
    [
      "a container with a kernel",
      [{ ...WEB, image: "/a", kernel: "/b" }],
      "entry 1 (web): `kernel` does not apply to a container",
    ],
    [
      "an initrd without a kernel",
      [{ name: "a", image: "/srv/a", initrd: "/srv/b" }],
      "entry 1 (a): `initrd` needs `kernel`",
    ],
    ["a duplicate name", [WEB, WEB], "two images have the name web"],
  ])("rejects %s with a specific error", (_, images, rule) => {
    const path = file({ images });
    expect(problems(["--config", path])[0]).toContain(`${path}: \`images\`: ${rule}`);
  });
});

describe("renamed settings", () => {
  test("are refused under their old names, which every source maps to the new ones", () => {
    const path = file({ systems: [], database: { patience_s: 7 } });
    const argv = ["--config", path, "--systems", "[]", "--database-patience-s=7"];
    expect(problems(argv, { MUSTER_SYSTEMS: "[]" })).toEqual([
      `${path}: \`systems\` is not a known key; it was renamed to images`,
      `${path}: \`database.patience_s\` is not a known key; it was renamed to database.busy_timeout_s`,
      "MUSTER_SYSTEMS is not a known variable; it was renamed to MUSTER_IMAGES",
      "--systems is not a known flag; it was renamed to --images",
      "--database-patience-s is not a known flag; it was renamed to --database-busy-timeout-s",
    ]);
  });

  test("are printed under their new names", () => {
    const content = { images: [{ name: "none", kind: "fake" }], database: { busy_timeout_s: 7 } };
    expect(JSON.parse(printed(["--config", file(content), "--print-config"]))).toMatchObject(content);
  });
});

describe("trial", () => {
  const trial = [
    "--trial",
    "on",
    "--api-listen",
    "https://127.0.0.2:9443",
    "--mesh-listen",
    "127.0.0.2:9444",
  ];

  test("is refused by a systemd service", () => {
    expect(config(trial).instances.isTrial).toBe(true);
    expect(problems(trial, { NOTIFY_SOCKET: "/run/systemd/notify" }).join()).toContain(
      "always isolates programs",
    );
  });

  test.each([
    ["--api-listen", "https://0.0.0.0:8443"],
    ["--mesh-listen", "10.0.0.1:9444"],
  ])("is refused with %s %s", (...listener) => {
    expect(problems([...trial, ...listener]).join()).toContain("only on addresses in 127.0.0.0/8");
  });
});
