import { expect, test } from "vitest";

import { elementsIn, parseXml, textIn } from "#agent/lib/backup-store/s3-xml.ts";

test("reads keys exactly, in each way that stores escape them, and beside characters that XML forbids", () => {
  const keys = ["a&amp;lt;b", "&#34;&#x27;&quot;", "<![CDATA[<é>]]>", " 007 ", "&#1;"];
  const contents = keys.map((key) => `<Contents a="b">\n<Key>${key}</Key><ETag/></Contents>`).join("");
  const page = parseXml(Buffer.from(`<?xml version="1.0"?><List xmlns="urn:s3">${contents}</List>`));
  const read = elementsIn(page, "Contents").map((one) => textIn(one, "Key"));
  expect(read).toEqual(["a&lt;b", `"'"`, "<é>", " 007 ", "\u0001"]);
});

test.each(["", "Bad Gateway", "<html><body><hr><code>502</code></html"])("%j has no error code", (body) => {
  expect(textIn(parseXml(Buffer.from(body)), "Code")).toBe("");
});
