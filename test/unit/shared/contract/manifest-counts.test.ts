import { expect, test } from "vitest";

import { checkDocument, type Schema } from "#shared/contract/check-document.ts";
import { Manifest } from "#shared/contract/manifest.ts";

/** Lists the paths of the maps and lists without a maximum number of entries. */
function unbounded(schema: Schema, path: string): string[] {
  const { items, anyOf = [], properties = {}, patternProperties = {}, maxItems, maxProperties } = schema;
  const entries = [...(items ? [items] : []), ...Object.values(patternProperties)];
  return [
    ...(entries.length > 0 && (maxItems ?? maxProperties) === undefined ? [path] : []),
    ...[...entries, ...anyOf].flatMap((one) => unbounded(one, `${path}/*`)),
    ...Object.entries(properties).flatMap(([name, one]) => unbounded(one, `${path}/${name}`)),
  ];
}

test("every map and list of a manifest has a maximum", () => {
  expect(unbounded(Manifest as object, "")).toEqual([]);
});

test("entries are counted before any is checked", () => {
  const env = Object.fromEntries(Array.from({ length: 65 }, (_, n) => [`not a name ${n}`, []]));
  expect(checkDocument(Manifest, { instances: { web: { env } } })).toEqual({
    problems: [{ path: ["instances", "web", "env"], rule: "must have at most 64 entries; it has 65" }],
  });
});
