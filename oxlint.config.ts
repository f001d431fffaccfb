import { defineConfig } from "oxlint";
import type { OxlintOverride } from "oxlint";

/** Placeholder for an import rule's own directory. Sibling imports (`./x.ts`) are always allowed, `..` never. */
const OWN = "own";
const NODE = ["node:*", "node:*/**"];
const TYPEBOX = ["typebox", "typebox/**"];
const PORTS = ["#shared/**", "#agent/ports/**"];
const FILES = "#agent/lib/files/**";
const PROGRAMS = "#agent/host/programs/**";
const SUPERVISION = "#agent/host/supervision/**";
const ADMISSION = "#agent/lib/fair-scheduling/**";
const OUTBOUND = "#agent/lib/outbound/**";
const BACKUP_STORE = "#agent/lib/backup-store/**";
const AUDIT = "#agent/telemetry/audit/**";
const LIB = ["#agent/lib/*.ts", "#agent/lib/clock/debounce.ts", "#agent/lib/clock/loop.ts"];
/** Imports allowed to a directory of agent/lib, which lies below all components. */
const LIBRARY = [OWN, ...PORTS, FILES, ...LIB, ...NODE];
/** Imports allowed to an agent component in addition to its libraries. Only agent/wiring imports other components. */
const PART = [...LIBRARY, PROGRAMS];
/** An agent that runs as root calls the root helper's modules directly. */
const INSTANCES = [
  ...PART,
  ...TYPEBOX,
  SUPERVISION,
  OUTBOUND,
  BACKUP_STORE,
  "p-queue",
  "#agent/privileged/tap-devices.ts",
  "#agent/privileged/container-config.ts",
  "#agent/privileged/os-definitions.ts",
  "#agent/privileged/lvm-volumes.ts",
  "#agent/privileged/pause.ts",
  "#agent/privileged/stall-guard.ts",
  "#agent/privileged/volumes/commands.ts",
];
/** Runs as the database's own user, so it may trust that user's files. Its log is the standard error. */
const POSTGRES_GUARD = "agent/databases/engines/postgres/guard";
const TRANSLATOR = [
  "#shared/**",
  "#agent/api/ports.ts",
  "#agent/api/http/caller-context.ts",
  "#agent/api/http/error-responses.ts",
  "#agent/api/http/trim-body-fields.ts",
  "#agent/api/http/access-control.ts",
  "#agent/api/http/declare-route.ts",
  "#agent/api/http/dry-run.ts",
  "#agent/api/openapi/operation.ts",
  ...TYPEBOX,
  "fastify",
  "@fastify/type-provider-typebox",
];

type Walls = Readonly<Record<string, readonly string[]>>;

/** Allowed imports by directory or file: see docs/ARCHITECTURE.md. If several rules match, the last one wins. */
export const WALLS: Walls = {
  ...inOrder(
    "shared",
    [
      "issues",
      "acme",
      "cluster/network",
      "cluster/bootstrap",
      "planner",
      "databases",
      "scaling-groups",
      "cluster/voters",
      "instances",
      "jobs",
      "services",
      "registry",
      "model",
      "errors",
      "lib",
    ],
    [OWN, ...TYPEBOX],
  ),
  "shared/manifest": ["#shared/**"],
  "shared/events": ["#shared/**"],
  "shared/notifications": ["#shared/**", OWN, ...TYPEBOX],
  "shared/tasks": ["#shared/**", OWN],
  "shared/errors": [OWN, "#shared/lib/**"],
  "shared/lib": [],
  "shared/lib/cron-schedule.ts": ["croner"],
  "shared/lib/decode-text.ts": ["@exodus/bytes/*"],
  "shared/lib/ganeti-query-filter.ts": ["re2js"],
  "shared/lib/ip-address.ts": ["ipaddr.js"],
  "shared/lib/rate-limit-key.ts": ["ipaddr.js"],
  "shared/lib/lazy-validator.ts": TYPEBOX,
  "shared/lib/lenient-json.ts": ["jsonc-parser"],
  "shared/databases/engines/postgres/transfer/dump-format.ts": ["@exodus/bytes/*"],
  "shared/cluster/consensus": [OWN, "#shared/cluster/membership/**", "#shared/lib/**", ...TYPEBOX],
  "shared/cluster/membership": [OWN, "#shared/cluster/consensus/**", "#shared/lib/**", ...TYPEBOX],

  "agent/*": [...PORTS, ...NODE, ...TYPEBOX],
  "agent/wiring": ["#agent/**", "#shared/**", ...NODE],
  "agent/ports": PORTS,
  "agent/lib/files": [...NODE, "#shared/lib/system-error-code.ts"],
  "agent/host/programs": [OWN, "#agent/lib/run-tool.ts", ...NODE],
  "agent/host/programs/container-runtimes.ts": [
    "#agent/ports/privileged.ts",
    "#agent/privileged/container-config.ts",
    ...NODE,
  ],
  "agent/host/programs/os-definition-checks.ts": ["#agent/privileged/os-definitions.ts", ...NODE],
  "agent/host/programs/lvm-requests.ts": [
    "#agent/lib/run-tool.ts",
    "#agent/ports/privileged.ts",
    "#agent/privileged/lvm-volumes.ts",
    ...NODE,
  ],
  "agent/cluster/store": [...PART, ...TYPEBOX, "level", "classic-level", "p-queue"],
  "agent/cluster/mesh": [
    ...PART,
    ...TYPEBOX,
    "libp2p",
    "@libp2p/*",
    "@libp2p/*/**",
    "@multiformats/*",
    "uint8arraylist",
  ],
  "agent/host/inventory": [...PART, ...TYPEBOX, "systeminformation/linux/*", "ipaddr.js"],
  "agent/telemetry/log": [...PART, "pino", "pino-pretty"],
  "agent/telemetry/metrics": [...PART, "prom-client"],
  "agent/host/systemd": PART,
  "agent/host/clients": [...PART, SUPERVISION],
  "agent/host/network": [
    ...PART,
    ...TYPEBOX,
    SUPERVISION,
    "#agent/privileged/network/apply.ts",
    "#agent/privileged/unit-users.ts",
  ],
  // The root helper has minimal imports, so that it can be audited in full.
  "agent/privileged": [OWN, "#agent/ports/privileged.ts", ...NODE],
  "agent/credentials": [...PART, ...TYPEBOX, "p-queue", "asn1js"],
  "agent/cluster/backup": [...PART, BACKUP_STORE, "p-queue"],
  "agent/lib/clock": LIBRARY,
  "agent/lib/outbound": LIBRARY,
  "agent/lib/backup-store": [...LIBRARY, ...TYPEBOX, "aws4", "htmlparser2"],
  "agent/jobs": [...PART, ...TYPEBOX, OUTBOUND],
  "agent/config": [...PART, ...TYPEBOX, "ipaddr.js"],
  "agent/cluster/membership": [...PART, ...TYPEBOX],
  "agent/controllers": PART,
  "agent/acme": [...PART, OUTBOUND],
  "agent/acme/ca-session.ts": [...PART, "acme-client"],
  "agent/acme/renewal-info.ts": [...PART, "@peculiar/*"],
  "agent/host/supervision": [...PART, ...TYPEBOX, "p-queue"],
  ...inOrder("agent/services", ["checks", "commands"], [...PART, ...TYPEBOX, SUPERVISION]),
  ...inOrder("agent/instances", ["definitions", "images", "drivers"], INSTANCES),
  ...inOrder(
    "agent/instances/drivers",
    ["qemu", "container", "guest"],
    [...INSTANCES, "#agent/instances/drivers/*.ts"],
  ),
  "agent/instances/drivers": INSTANCES.filter((name) => name !== OWN),
  "agent/instances/transfer/tls-identity.ts": [...NODE, "@peculiar/*"],
  "agent/lib/fair-scheduling": LIBRARY,
  "agent/telemetry/audit": PART,
  "agent/telemetry/notifications": [...PART, ...TYPEBOX, OUTBOUND],
  "agent/telemetry/issues": [...PART, ...TYPEBOX, SUPERVISION],
  "agent/instances/balancers": [...PART, ...TYPEBOX, SUPERVISION],
  "agent/host/supervision/output-log.ts": PART,
  "agent/telemetry/issues/workload-output.ts": [...PART, SUPERVISION],
  "agent/instances/balancers/haproxy.ts": [...PART, SUPERVISION],
  "agent/databases": [...PART, ...TYPEBOX, SUPERVISION, BACKUP_STORE, OUTBOUND],
  "agent/databases/discovery": [...PART, ADMISSION, AUDIT],
  "agent/databases/proxy": [...PART, ...TYPEBOX, SUPERVISION, ADMISSION],
  "agent/databases/backups": [
    ...PART,
    ...TYPEBOX,
    SUPERVISION,
    OUTBOUND,
    "#agent/databases/engines/engine-interface.ts",
    "#agent/databases/engines/archive-interface.ts",
    "#agent/databases/engines/untrusted-paths.ts",
    "#agent/databases/engines/supported-engines.ts",
    BACKUP_STORE,
  ],
  "agent/databases/engines": [...PART, ...TYPEBOX, SUPERVISION, OUTBOUND, "redis"],
  "agent/databases/engines/postgres": [
    ...PART,
    ...TYPEBOX,
    SUPERVISION,
    OUTBOUND,
    "#agent/databases/engines/*.ts",
    "pg",
  ],
  [POSTGRES_GUARD]: [
    ...PART,
    SUPERVISION,
    "#agent/databases/engines/*.ts",
    "#agent/databases/engines/postgres/installations.ts",
    "typebox/schema",
  ],
  ...inOrder(
    "agent/cluster/registry",
    ["health", "leading", "following", "snapshots", "writes", "reads", "log", "state", "protocol"],
    [...PART, ...TYPEBOX],
  ),
  ...inOrder(
    "agent/cluster/bootstrap",
    [
      "actions",
      "recovery",
      "joining",
      "leaving",
      "admission",
      "preflight",
      "protocol",
      "attempt",
      "discovery",
    ],
    [...PART, ...TYPEBOX, "ipaddr.js"],
  ),
  "agent/api": [
    ...PART,
    ADMISSION,
    AUDIT,
    ...TYPEBOX,
    "fastify",
    "@fastify/*",
    "ajv",
    "ipaddr.js",
    "light-my-request",
    "p-queue",
    "@peculiar/*",
    "reflect-metadata",
  ],
  "agent/api/ports.ts": PORTS,
  "agent/api/dialects/*": TRANSLATOR,
  "agent/api/dialects/redis-enterprise": [
    ...TRANSLATOR,
    "#agent/api/http/client-disconnect.ts",
    "#agent/api/http/user-changes.ts",
    "#agent/lib/pem-certificates.ts",
  ],
  "agent/api/dialects/ganeti": [
    ...TRANSLATOR,
    "#agent/api/export-reports.ts",
    "#agent/api/http/response-cache.ts",
  ],
  "agent/api/openstack": TRANSLATOR,
  "agent/api/dialects/cinder": [...TRANSLATOR, "#agent/api/openstack/**"],
  "agent/api/dialects/openstack-identity": [...TRANSLATOR, "#agent/api/openstack/**"],
  "agent/api/dialects/senlin": [
    ...TRANSLATOR,
    "#agent/api/openstack/**",
    "#agent/api/http/response-cache.ts",
  ],
  // The dashboard imports only types from the contract: the schemas would pull TypeBox into its bundle.
  web: [
    OWN,
    "#shared/contract/**",
    "#shared/lib/backup-choice.ts",
    "#shared/lib/error-message.ts",
    "#shared/lib/escape-control-chars.ts",
    "#shared/lib/human-readable-format.ts",
    "#shared/lib/run-status.ts",
    "preact",
    "preact/*",
    "uplot",
    "uplot/**",
  ],
  ...inOrder(
    "agent/cli",
    [
      "help",
      "setup",
      "hosts",
      "tasks",
      "volumes",
      "status",
      "diagnosis",
      "administration",
      "backups",
      "configuration",
      "instances",
      "sharding",
      "databases",
      "orchestrator",
      "images",
      "command",
      "dev",
      "client",
      "output",
    ],
    [
      "#shared/contract/**",
      "#shared/lib/**",
      "#agent/lib/files/mount-checked-backup-directory.ts",
      "#agent/host/programs/find-program.ts",
      "#agent/host/programs/qemu-detection.ts",
      "#agent/host/programs/container-runtimes.ts",
      "#agent/host/programs/network-tools.ts",
      "#agent/host/programs/os-definition-checks.ts",
      "#agent/host/programs/lvm-requests.ts",
      "#agent/host/supervision/kill-host-processes.ts",
      "#agent/host/supervision/listening-sockets.ts",
      ...NODE,
      "commander",
      "fast-string-width",
      "yaml",
    ],
  ),
};

/**
 * Builds import rules for layered subdirectories: each may import only itself and those listed after it. Files in the
 * parent directory may import all of them, but not the reverse.
 *
 * @param outside External imports allowed to all of them.
 */
export function inOrder(
  directory: string,
  subdirectories: readonly string[],
  outside: readonly string[],
): Walls {
  const rows = subdirectories.map((name, at) => {
    const after = subdirectories.slice(at + 1).map((other) => `#${directory}/${other}/**`);
    return [`${directory}/${name}`, [...outside, ...after]];
  });
  return { [directory]: outside, ...Object.fromEntries(rows) };
}

/** Code that handles a workload's files. Any direct use of `node:fs` there must explain why it is safe. */
const WORKLOAD_CODE =
  /^agent\/databases(?!\/discovery|\/proxy)|\/(?:output-log|workload-output|haproxy)\.ts$/;
/**
 * Code that handles an instance's files, where `node:fs` is restricted. `drivers` and `drivers/guest` open only the agent's
 * own files.
 */
const INSTANCE_CODE = /^agent\/instances(?!\/drivers$|\/drivers\/guest|\/balancers)/;
/** An instance cannot replace its directory, so calls that open no file in it are safe. */
const DIRECTORY_CALLS = ["lstat", "mkdir", "mkdtemp", "mkdtempDisposable", "readdir", "rename", "stat"];

function restrictedFileAccess(from: string) {
  if (from === POSTGRES_GUARD || (!WORKLOAD_CODE.test(from) && !INSTANCE_CODE.test(from))) return [];
  return ["node:fs", "node:fs/promises"].map((name) => ({
    name,
    allowTypeImports: true,
    ...(INSTANCE_CODE.test(from) && { allowImportNames: DIRECTORY_CALLS }),
    message: "a workload may have put a link or a pipe there: use #agent/lib/files/workload-path.ts",
  }));
}

export function overridesOf(walls: Walls): OxlintOverride[] {
  return Object.entries(walls).map(([from, may]) => {
    const open = may.map((name) => (name === OWN ? `#${from}/**` : name));
    const group = ["*", "!./**", "./../**", ...open.map((name) => `!${name}`)];
    const message = `${from} may import ${["its neighbours by ./", ...open].join(", ")}; see docs/ARCHITECTURE.md`;
    const paths = restrictedFileAccess(from);
    return {
      files: [from.endsWith(".ts") ? from : `${from}/**`],
      rules: { "no-restricted-imports": ["error", { paths, patterns: [{ group, message }] }] },
    };
  });
}

export default defineConfig({
  plugins: ["typescript", "unicorn", "import", "promise", "oxc"],
  categories: { correctness: "error", suspicious: "error" },
  env: { node: true, es2024: true },
  rules: {
    "import/no-cycle": ["error", { ignoreTypes: false }],
    "import/no-unassigned-import": "off",
    "typescript/no-floating-promises": "error",
    "typescript/no-misused-promises": "error",
    "typescript/await-thenable": "error",
    "typescript/switch-exhaustiveness-check": "error",
    "typescript/only-throw-error": "error",
    "typescript/no-explicit-any": "error",
    "typescript/consistent-type-imports": "error",
    "eslint/eqeqeq": "error",
    "eslint/no-shadow": "off",
    "eslint/no-underscore-dangle": "off",
    "eslint/no-await-in-loop": "off",
    "eslint/no-console": "error",
    "unicorn/no-array-sort": "off",
    "typescript/no-unsafe-type-assertion": "off",
    "typescript/no-unsafe-class-instance-assignment": "off",
    "typescript/consistent-return": "off",
    "eslint/no-restricted-imports": [
      "error",
      { patterns: [{ group: ["../**", "./../**"], message: "use #shared/, #agent/ or #test/" }] },
    ],
    "unicorn/consistent-function-scoping": "off",
    "oxc/no-async-endpoint-handlers": "off",
  },
  ignorePatterns: ["node_modules", ".muster-dev", "shared/registry/frozen/*.js"],
  overrides: [
    {
      // shared/ is pure: time, randomness and I/O results are passed in as arguments.
      files: ["shared/**"],
      rules: {
        "no-restricted-globals": [
          "error",
          "Date",
          "process",
          "fetch",
          "setTimeout",
          "setInterval",
          "setImmediate",
          "queueMicrotask",
          "crypto",
          "performance",
          "console",
          "Buffer",
        ],
        "no-restricted-properties": ["error", { object: "Math", property: "random" }],
      },
    },
    ...overridesOf(WALLS),
    {
      // Keep agent/wiring/agent.ts short: it is the first file to read for an overview of the agent's components.
      files: ["agent/wiring/agent.ts"],
      rules: { "max-lines": ["error", 399], "max-lines-per-function": ["error", 59] },
    },
    { files: ["agent/cli/**", `${POSTGRES_GUARD}/**`, "test/**"], rules: { "no-console": "off" } },
    // The parts of a simulation refer to each other's classes.
    { files: ["test/**"], rules: { "import/no-cycle": ["error", { ignoreTypes: true }] } },
  ],
});
