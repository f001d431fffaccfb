import { expect, test } from "vitest";

import { read, repositoryFiles } from "./repository-files.ts";

// The CLI and the dashboard use the native API, through the client in shared/contract/native-request.ts.

/** The trial cluster prints an example path of each API. */
const EXAMPLES = "agent/cli/dev/instructions.ts";
const CLIENT_FILES = repositoryFiles().filter(
  (path) => /^(agent\/cli|web)\/.*\.tsx?$/.test(path) && path !== EXAMPLES,
);

function pathsMatching(pattern: RegExp, files: readonly string[]): string[] {
  return files
    .flatMap((file) => [...read(file).matchAll(pattern)].map(([, path]) => `${file} ${path}`))
    .toSorted();
}

test("clients call a foreign API for hosts, instances or networks only to keep released --json output", () => {
  const foreign = /["`}](\/(?:2\/|clustering\b|volume\b|v1\/(?:nodes|clusters?)\b)[^"`]*)/g;
  // The dashboard sends the calls of remedies.
  expect(pathsMatching(foreign, [...CLIENT_FILES, "shared/issues/remedies.ts"])).toEqual([
    "agent/cli/administration/networks.ts /2/networks?bulk=1",
    // Not a call: it selects an error message.
    "agent/cli/client/ganeti-client.ts /2/instances/",
    "agent/cli/instances/instance-disks.ts /2/modify",
    "agent/cli/instances/instances.ts /2/instances/${found.uuid}",
    "agent/cli/instances/instances.ts /2/instances?bulk=1",
    "agent/cli/instances/scaling-groups.ts /clustering/v1${below}",
  ]);
});

test("clients write no native path by hand", () => {
  expect(pathsMatching(/((?:\/muster\/v1|\$\{NATIVE_PREFIX\})[^"`]*)/g, CLIENT_FILES)).toEqual([
    "web/components/data-loss-preview.tsx /muster/v1/dry-run",
    "web/data/api-client.ts ${NATIVE_PREFIX}/dashboard/",
  ]);
});
