import { Ajv } from "ajv";
import { expect, test } from "vitest";
import { parse } from "yaml";

import { checkDocument } from "#shared/contract/check-document.ts";
import { Manifest, MANIFEST_SCHEMA } from "#shared/contract/manifest.ts";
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

test.each([
  [{ "x-a": 1, instances: { a: { "x-b": [], nics: [{ "x-c": 1 }] } } }, true],
  [{ instances: { a: { env: { A: { secret: "a", "x-b": 1 } } } } }, true],
  [{ instances: { "x-a": { imgae: "web" } } }, false],
  [{ instances: { a: { env: { "x-a": "1" } } } }, false],
])("both ignore x- keys among fixed fields, and only there: %j", (manifest, isValid) => {
  expect(new Ajv({ strictTypes: false }).validate(MANIFEST_SCHEMA, manifest)).toBe(isValid);
  expect("value" in checkDocument(Manifest, manifest)).toBe(isValid);
});
