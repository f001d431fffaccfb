import { defineConfig } from "oxlint";
import type { OxlintOverride } from "oxlint";

/** Placeholder for an import rule's own directory. Sibling imports (`./x.ts`) are always allowed, `..` never. */
const OWN = "own";
const NODE = ["node:*", "node:*/**"];
const TYPEBOX = ["typebox", "typebox/**"];
const PORTS = ["#shared/**", "#agent/ports/**"];
const FILES = "#agent/files/**";
const PROGRAMS = "#agent/programs/**";
const SUPERVISION = "#agent/supervision/**";
const ADMISSION = "#agent/admission/**";
const OUTBOUND = "#agent/outbound/**";
const AUDIT = "#agent/audit/**";
const DEBOUNCE = "#agent/clock/gathering.ts";
/** Imports allowed to an agent component in addition to its libraries. Only agent/agent.ts imports other components. */
const PART = [OWN, ...PORTS, FILES, PROGRAMS, DEBOUNCE, ...NODE];
const TRANSLATOR = [
  "#shared/**",
  "#agent/api/ports.ts",
  "#agent/api/wire.ts",
  "#agent/api/gate.ts",
  "#agent/api/dry-run.ts",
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
      "bootstrap",
      "forwarding",
      "sentinel",
      "orders",
      "databases",
      "elastic",
      "placement",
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
  "shared/errors": [OWN, "#shared/lib/**"],
  "shared/lib": [],
  "shared/lib/checker.ts": TYPEBOX,
  "shared/consensus": [OWN, "#shared/membership/**", "#shared/lib/**", ...TYPEBOX],
  "shared/membership": [OWN, "#shared/consensus/**", "#shared/lib/**", ...TYPEBOX],

  "agent/*": [...PORTS, ...NODE, ...TYPEBOX],
  "agent/ports": PORTS,
  "agent/files": [...NODE, "#shared/lib/error-code.ts"],
  "agent/programs": [OWN, ...NODE],
  "agent/programs/containers.ts": ["#agent/ports/privileged.ts", "#agent/privileged/containers.ts", ...NODE],
  "agent/programs/definitions.ts": ["#agent/privileged/definitions.ts", ...NODE],
  "agent/programs/volumes.ts": ["#agent/ports/privileged.ts", "#agent/privileged/volumes.ts", ...NODE],
  "agent/store": [...PART, ...TYPEBOX, "level", "classic-level"],
  "agent/mesh": [
    ...PART,
    ...TYPEBOX,
    "libp2p",
    "@libp2p/*",
    "@libp2p/*/**",
    "@multiformats/*",
    "uint8arraylist",
  ],
  "agent/inventory": [...PART, ...TYPEBOX, "systeminformation/linux/*", "ipaddr.js"],
  "agent/log": [...PART, "pino", "pino-pretty"],
  "agent/metrics": [...PART, "prom-client"],
  "agent/systemd": PART,
  // The root helper has minimal imports, so that it can be audited in full.
  "agent/privileged": [OWN, "#agent/ports/privileged.ts", ...NODE],
  "agent/credentials": PART,
  "agent/backup": PART,
  "agent/clock": PART,
  "agent/outbound": PART,
  "agent/jobs": [...PART, ...TYPEBOX, OUTBOUND],
  "agent/config": [...PART, ...TYPEBOX, "ipaddr.js"],
  "agent/membership": [...PART, ...TYPEBOX],
  "agent/duties": PART,
  "agent/supervision": [...PART, ...TYPEBOX, "p-queue"],
  ...inOrder("agent/services", ["checks", "commands"], [...PART, ...TYPEBOX, SUPERVISION]),
  ...inOrder(
    "agent/instances",
    ["definitions", "machines", "containers", "guests", "drivers"],
    // An agent that runs as root calls the root helper's modules directly.
    [
      ...PART,
      ...TYPEBOX,
      SUPERVISION,
      "p-queue",
      OUTBOUND,
      "#agent/privileged/taps.ts",
      "#agent/privileged/containers.ts",
      "#agent/privileged/definitions.ts",
      "#agent/privileged/volumes.ts",
    ],
  ),
  "agent/admission": PART,
  "agent/audit": PART,
  "agent/masters": [...PART, ADMISSION, AUDIT],
  "agent/issues": [...PART, ...TYPEBOX, SUPERVISION],
  "agent/balancers": [...PART, ...TYPEBOX, SUPERVISION],
  "agent/supervision/output.ts": PART,
  "agent/issues/output.ts": [...PART, SUPERVISION],
  "agent/balancers/haproxy.ts": [...PART, SUPERVISION],
  "agent/forwarding": [...PART, ...TYPEBOX, SUPERVISION, "redis"],
  "agent/databases": [...PART, ...TYPEBOX, SUPERVISION],
  "agent/databases/backups": [
    ...PART,
    ...TYPEBOX,
    SUPERVISION,
    "#agent/databases/engines/engine.ts",
    "#agent/databases/engines/locate.ts",
    "#agent/databases/engines/kinds.ts",
    "aws4",
  ],
  "agent/databases/engines": [...PART, ...TYPEBOX, SUPERVISION, "redis"],
  ...inOrder(
    "agent/registry",
    ["health", "leading", "following", "snapshots", "writes", "reads", "log", "state", "protocol"],
    [...PART, ...TYPEBOX],
  ),
  ...inOrder(
    "agent/bootstrap",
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
    "@peculiar/*",
    "reflect-metadata",
  ],
  "agent/api/ports.ts": PORTS,
  "agent/api/dialects/*": TRANSLATOR,
  "agent/api/dialects/redis": [...TRANSLATOR, "#agent/api/hang-up.ts"],
  "agent/api/dialects/ganeti": [...TRANSLATOR, "#agent/api/kept-answers.ts"],
  "agent/api/openstack": TRANSLATOR,
  "agent/api/dialects/cinder": [...TRANSLATOR, "#agent/api/openstack/**"],
  "agent/api/dialects/identity": [...TRANSLATOR, "#agent/api/openstack/**"],
  "agent/api/dialects/senlin": [...TRANSLATOR, "#agent/api/openstack/**", "#agent/api/kept-answers.ts"],
  // The dashboard imports only types: the schemas would pull TypeBox into its bundle.
  web: [OWN, "#shared/contract/**", "preact", "preact/*", "uplot", "uplot/**"],
  "agent/cli": [
    OWN,
    "#shared/contract/**",
    "#shared/lib/**",
    "#agent/files/backup-directory.ts",
    "#agent/programs/find.ts",
    "#agent/programs/qemu.ts",
    "#agent/programs/containers.ts",
    "#agent/programs/definitions.ts",
    "#agent/programs/volumes.ts",
    ...NODE,
    "commander",
    "cli-table3",
  ],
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
const WORKLOAD_CODE = /^agent\/databases|\/(?:output|haproxy)\.ts$/;
/**
 * Code that handles an instance's files, where `node:fs` is restricted. `drivers` and `guests` open only the agent's
 * own files.
 */
const INSTANCE_CODE = /^agent\/instances(?!\/drivers|\/guests)/;
/** An instance cannot replace its directory, so calls that open no file in it are safe. */
const DIRECTORY_CALLS = ["lstat", "mkdir", "mkdtemp", "mkdtempDisposable", "readdir", "rename", "stat"];

function restrictedFileAccess(from: string) {
  if (!WORKLOAD_CODE.test(from) && !INSTANCE_CODE.test(from)) return [];
  return ["node:fs", "node:fs/promises"].map((name) => ({
    name,
    allowTypeImports: true,
    ...(INSTANCE_CODE.test(from) && { allowImportNames: DIRECTORY_CALLS }),
    message: "a workload may have put a link or a pipe there: use #agent/files/workload-path.ts",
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
    "import/no-cycle": "error",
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
  ignorePatterns: ["node_modules", ".muster-dev"],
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
      // Keep agent/agent.ts short: it is the first file to read for an overview of the agent's components.
      files: ["agent/agent.ts"],
      rules: { "max-lines": ["error", 399], "max-lines-per-function": ["error", 59] },
    },
    { files: ["agent/cli/**", "test/**"], rules: { "no-console": "off" } },
  ],
});
