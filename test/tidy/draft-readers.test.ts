import { dirname, join, relative } from "node:path";

import { API } from "typescript/async";
import { createFileSystemLayer } from "typescript/fs";
import { beforeAll, expect, test } from "vitest";

import { read, repositoryFiles, ROOT } from "./repository-files.ts";

// Only the orchestrator's dialect and the reducers work with its draft; everything else reads a `Database`. This test
// type-checks the product with the draft's tables removed from the registry's state, so each file that reads one fails,
// however it spells that. A file also reads the draft if it imports from such a file anything that is not listed as safe.

const TABLES = ["zones", "nodes", "replicaSets", "routers", "shardings"];
const OWNERS = ["shared/registry/reducers/", "agent/api/dialects/tarantool-orchestrator/"];
const QUERIES = "shared/registry/queries";

/** The other files that read the draft, with their exports that hand out no staged record of an applied database. */
const READERS: Readonly<Record<string, readonly string[]>> = {
  [`${QUERIES}/staged-configuration.ts`]: [],
  [`${QUERIES}/databases.ts`]: [
    "databases",
    "allDatabases",
    "databaseOf",
    "databaseNamed",
    "databaseOfReplica",
    "databaseOfReplicaNamed",
    "nodeOf",
    "hostnameOfNode",
    "hasDatabases",
    "isDatabaseName",
    "isShadowed",
    "engineOfOptions",
  ],
  [`${QUERIES}/database-claims.ts`]: [
    "isClaimed",
    "isNodeClaimed",
    "hasSharding",
    "claimedPorts",
    "claimedNodePorts",
    "portOfNode",
  ],
  [`${QUERIES}/staged-changes.ts`]: [
    "stagedChanges",
    "hasStagedChanges",
    "formatStagedChanges",
    "registrationCounts",
  ],
  [`${QUERIES}/database-login-encryption.ts`]: [
    "loginHolders",
    "holdsClearLogins",
    "loginKeyOf",
    "isKeyExposed",
    "inClearText",
    "encryptionOverhead",
  ],
  "agent/controllers/login-key-rotation.ts": ["LoginEncryption"],
  "shared/registry/level-6/rewrite-replica-sets.ts": ["rewriteReplicaSets"],
};

/** The files that store, copy, check or count every table alike. */
const STORAGE = [
  "agent/cli/administration/registry-backup-inspect.ts",
  ...[
    "empty-state",
    "forget-original-hosts",
    "invariants",
    "snapshot-codec",
    "state-hash",
    "state-transaction",
  ].map((name) => `shared/registry/${name}.ts`),
];

const STATE = 'import type { RegistryState } from "#shared/registry/state.ts";\n';
/** Ways around the wall, each in a file that exists only for the type check. */
const PLANTED: Readonly<Record<string, string>> = {
  "shared/planted/property.ts": `${STATE}export const f = (state: RegistryState) => state.replicaSets;`,
  "shared/planted/destructuring.ts": `${STATE}export const f = ({ nodes: renamed }: RegistryState) => renamed;`,
  "shared/planted/brackets.ts": `${STATE}export const f = (state: RegistryState) => state["weights"];`,
  "shared/planted/structural-type.ts": `${STATE}export const f = (state: RegistryState): { routers: object } => state;`,
  "shared/planted/by-name.ts": `${STATE}import { recordsOf } from "#shared/registry/tables.ts";
    export const f = (state: RegistryState) => recordsOf(state, "shardings");`,
  "shared/planted/helper.ts": `import { stagedConfiguration as f } from "#${QUERIES}/staged-configuration.ts";\nexport { f };`,
  "shared/planted/namespace.ts": `import * as all from "#${QUERIES}/staged-configuration.ts";\nexport { all };`,
  "shared/planted/reducer.ts": `export { withUids } from "#shared/registry/reducers/replica-set-uids.ts";`,
};

const sources = new Map([
  ...repositoryFiles()
    .filter((path) => /^(?:agent|shared)\/.*\.ts$/.test(path))
    .map((path) => [path, read(path)] as const),
  ...Object.entries(PLANTED),
]);

function edited(path: string, from: string, to: string): readonly [string, string] {
  expect(read(path), "the text that this test replaces").toContain(from);
  return [path, read(path).replace(from, to)];
}

async function filesThatNeedTheTables(): Promise<Set<string>> {
  const tables = TABLES.map((name) => `"${name}"`).join(" | ");
  const overlay = [
    edited(
      "shared/registry/tables.ts",
      "[N in TableName as PropertyOf<N>]",
      `[N in Exclude<TableName, ${tables}> as PropertyOf<N>]`,
    ),
    edited("shared/registry/state.ts", "  weights: Weights;", "  draftless?: Weights;"),
    edited("tsconfig.json", ', "test", "packaging", "oxlint.config.ts"]', "]"),
    ...Object.entries(PLANTED),
  ];
  const api = new API({ cwd: ROOT });
  try {
    const snapshot = await api.createSnapshot({
      openProjects: [join(ROOT, "tsconfig.json")],
      fileSystem: createFileSystemLayer(overlay.map(([path, text]) => [join(ROOT, path), text])),
    });
    const errors = (await snapshot.getProjects()[0]?.program.getSemanticDiagnostics()) ?? [];
    return new Set(errors.map(({ fileName = "" }) => relative(ROOT, fileName)));
  } finally {
    await api.close();
  }
}

/** Returns the values that a file imports or re-exports from the product's files; `*` for a whole module. */
function importsOf(path: string, text: string): { readonly from: string; readonly name: string }[] {
  const found = text.matchAll(
    /(?:^(?:import|export) (?!type )(\{[^}]*\}|\*[\w ]*) from |\bimport\()"([#.][^"]*)"/gm,
  );
  return [...found].flatMap(([, list = "*", specifier = ""]) => {
    const from = specifier.startsWith("#") ? specifier.slice(1) : join(dirname(path), specifier);
    const names = list.startsWith("*") ? ["*"] : list.slice(1, -1).split(",");
    return names
      .map((name) => name.trim().split(" ")[0] ?? "")
      .flatMap((name) => (name === "" || name === "type" ? [] : { from, name }));
  });
}

const isOwner = (path: string): boolean => OWNERS.some((directory) => path.startsWith(directory));

/** The owners' exports that return no staged record: rules, routes, schemas, and two helpers. */
const OWNERS_SAFE = /(?:Rules|Routes|View)$|^(?:vacateMemberSlot|withOptions)$/;

function isSafe(from: string, name: string): boolean {
  return isOwner(from) ? OWNERS_SAFE.test(name) : READERS[from]?.includes(name) === true;
}

let readers: string[];

beforeAll(async () => {
  const byName = new RegExp(`\\b(?:recordsOf|recordAt)\\([^,()]+, "(?:${TABLES.join("|")})"`);
  const found = await filesThatNeedTheTables();
  for (const [path, text] of sources) if (byName.test(text)) found.add(path);
  const imports = [...sources].flatMap(([path, text]) =>
    importsOf(path, text).map((one) => ({ path, ...one })),
  );
  // Iterating a set also visits what is added meanwhile. A file that may not read the draft is reported, not followed.
  for (const reader of found) {
    if (!isOwner(reader) && !(reader in READERS)) continue;
    for (const { path, from, name } of imports) if (from === reader && !isSafe(from, name)) found.add(path);
  }
  readers = [...found].filter((path) => !isOwner(path)).toSorted();
});

test("only the listed files read the orchestrator's draft", () => {
  expect(readers.filter((path) => !(path in PLANTED))).toEqual(
    [...Object.keys(READERS), ...STORAGE].toSorted(),
  );
});

test.each(Object.keys(PLANTED))("notices the read in %s", (path) => {
  expect(readers).toContain(path);
});
