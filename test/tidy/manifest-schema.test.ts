import { Ajv } from "ajv";
import { expect, test } from "vitest";
import { parse } from "yaml";

import { checkDocument } from "#shared/contract/check-document.ts";
import { Manifest, MANIFEST_SCHEMA } from "#shared/contract/manifest.ts";
import { blocksIn, readPage } from "#test/support/manual/doc-commands.ts";

test("the published schema is current; run vitest with --update to rewrite it", async () => {
  await expect(`${JSON.stringify(MANIFEST_SCHEMA, null, 2)}\n`).toMatchFileSnapshot(
    "../../docs/manifest.schema.json",
  );
});

test("the manual's manifests pass both the published schema and muster's own check", () => {
  const validate = new Ajv({ strictTypes: false }).compile(MANIFEST_SCHEMA);
  const manifests = ["START", "APPLY", "IMAGES"]
    .flatMap((page) => blocksIn(readPage(page), "yaml"))
    .map((text) => parse(text) as unknown);
  expect(manifests).toHaveLength(4);
  for (const manifest of manifests) {
    expect(validate(manifest) || validate.errors).toBe(true);
    expect(checkDocument(Manifest, manifest)).toHaveProperty("value");
  }
});
