import { basename } from "node:path";

import { expect, test } from "vitest";

import { read, repositoryFiles } from "./repository-files.ts";

// luacheck does not look into imported tables, and Lua notices a missing export only when it reaches that line.

const modules = new Map(
  repositoryFiles()
    .filter((path) => path.startsWith("agent/databases/engines/tarantool/lua/"))
    .map((path) => [basename(path, ".lua"), read(path).replaceAll(/--.*/g, "")]),
);
/** The state has fields instead of exports. */
const STATE = "state";

test("the Lua modules use exactly what they export", () => {
  const exported = [...modules].flatMap(([module, source]) =>
    (/^return \{[^}]*/m.exec(source)?.[0].match(/\w+(?= =)/g) ?? []).map((name) => `${module}.${name}`),
  );
  const used = [...modules.values()].flatMap((source) =>
    [...source.matchAll(/local (\w+) = import\('(.*)'\)/g)]
      .filter(([, , module]) => module !== STATE)
      .flatMap(([, variable, module]) =>
        (source.match(new RegExp(`(?<=(?<![\\w.])${variable}\\.)\\w+`, "g")) ?? []).map(
          (name) => `${module}.${name}`,
        ),
      ),
  );
  // control-channel.ts calls `install`.
  expect(new Set(exported)).toEqual(new Set([...used, "calls.install"]));
});
