import { Ajv } from "ajv";
import { expect, test } from "vitest";
import { parse } from "yaml";

import { checkDocument } from "#shared/contract/check-document.ts";
import { Manifest, MANIFEST_SCHEMA } from "#shared/contract/manifest.ts";
import { isRecord } from "#shared/lib/json.ts";
import { blocksIn, PAGES, readPage } from "#test/support/manual/doc-commands.ts";

test("the published schema is current; run vitest with --update to rewrite it", async () => {
  await expect(`${JSON.stringify(MANIFEST_SCHEMA, null, 2)}\n`).toMatchFileSnapshot(
    "../../docs/manifest.schema.json",
  );
});

test("the manual's manifests pass both the published schema and muster's own check", () => {
  const validate = new Ajv({ strictTypes: false }).compile(MANIFEST_SCHEMA);
  const manifests = PAGES.filter((page) => page !== "MONITORING")
    .flatMap((page) => blocksIn(readPage(page), "yaml"))
    .map((text) => parse(text, { merge: true }) as unknown);
  expect(manifests.length).toBeGreaterThan(10);
  for (const manifest of manifests) {
    expect(validate(manifest) || validate.errors).toBe(true);
    expect(checkDocument(Manifest, manifest)).toHaveProperty("value");
  }
});

/** Returns the names of all fixed fields in a schema, at any depth. */
function fieldNamesOf(schema: unknown): readonly string[] {
  if (Array.isArray(schema)) return schema.flatMap(fieldNamesOf);
  if (!isRecord(schema)) return [];
  const { properties = {}, ...keywords } = schema;
  const fields = isRecord(properties) ? properties : {};
  return [...Object.keys(fields), ...fieldNamesOf([...Object.values(fields), ...Object.values(keywords)])];
}

test("the manifest's reference has an example of each section, and describes exactly the schema's fields", () => {
  const page = readPage("MANIFEST");
  const shown = blocksIn(page, "yaml").flatMap((text) => Object.keys(parse(text) as object));
  const sections = Object.keys(Manifest.properties);
  expect(sections.filter((name) => !shown.includes(name))).toEqual(["$schema", "exported_from"]);

  const fields = new Set(fieldNamesOf(MANIFEST_SCHEMA));
  const codeIn = (text: string) =>
    text.match(/`[^`\n]+`/g)?.flatMap((code) => code.match(/[\w$-]+/g) ?? []) ?? [];
  const rows = page.split("\n").filter((line) => line.startsWith("|"));
  expect([...fields.difference(new Set(rows.flatMap(codeIn)))]).toEqual([]);

  const tables = page.match(/^\| Field\b.*\n(?:\|.*\n)+/gm) ?? [];
  const described = tables.flatMap((table) => table.match(/^\| `[^|]*/gm) ?? []).flatMap(codeIn);
  expect(described.length).toBeGreaterThan(100);
  expect(described.filter((name) => !fields.has(name))).toEqual([]);
});

test.each([
  [{ "x-a": 1, instances: { a: { "x-b": [], nics: [{ "x-c": 1 }] } } }, true],
  [{ instances: { a: { env: { A: { secret: "a", "x-b": 1 } } } } }, true],
  [{ instances: { "x-a": { imgae: "web" } } }, false],
  [{ instances: { a: { env: { "x-a": "1" } } } }, false],
])("both ignore x- keys among fixed fields, and only there: %j", (manifest, isValid) => {
  expect(new Ajv({ strictTypes: false }).validate(MANIFEST_SCHEMA, manifest)).toBe(isValid);
  expect("value" in checkDocument(Manifest, manifest)).toBe(isValid);
});
