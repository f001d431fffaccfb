import { extname } from "node:path";
import { promisify } from "node:util";
import { gzip } from "node:zlib";

import { readBuilt } from "./asset-bundle.ts";

/** Allows only same-origin scripts, styles, images and requests, and no strings as markup or code. */
const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join("; ");

/** Every asset except the HTML page has a content hash in its name. */
const IMMUTABLE_CACHE = { "cache-control": "public, max-age=31536000, immutable" };
const HEADERS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  ".html": {
    "content-type": "text/html; charset=utf-8",
    "content-security-policy": CONTENT_SECURITY_POLICY,
    "cross-origin-opener-policy": "same-origin",
  },
  ".js": { "content-type": "text/javascript; charset=utf-8", ...IMMUTABLE_CACHE },
  ".css": { "content-type": "text/css; charset=utf-8", ...IMMUTABLE_CACHE },
  ".svg": { "content-type": "image/svg+xml", ...IMMUTABLE_CACHE },
};

export interface ServedFile {
  readonly headers: Readonly<Record<string, string>>;
  readonly plain: Buffer;
  readonly gzipped: Buffer;
}

export async function loadFiles(): Promise<ReadonlyMap<string, ServedFile>> {
  const files = new Map<string, ServedFile>();
  for (const [name, text] of Object.entries(JSON.parse(await readBuilt()) as Record<string, string>)) {
    const plain = Buffer.from(text);
    const headers = { ...HEADERS[extname(name)], vary: "accept-encoding" };
    files.set(name, { headers, plain, gzipped: await promisify(gzip)(plain) });
  }
  return files;
}
