import { readFile } from "node:fs/promises";

import { parseS3Credentials, type S3Credentials } from "#shared/lib/s3-credentials.ts";

/** Reads a bucket's access key. It is not part of the S3 client, which only agents with a bucket load. */
export async function readS3Credentials(keyFile: string): Promise<S3Credentials> {
  const key = parseS3Credentials(await readFile(keyFile));
  if (typeof key === "string") throw new Error(`${keyFile} ${key}`);
  return key;
}
