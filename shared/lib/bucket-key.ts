import { NotText, textOf } from "./text-bytes.ts";

/** By which requests to an object store are signed. */
export interface BucketKey {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  /** Only temporary credentials have one. */
  readonly sessionToken?: string;
}

/** A secret key may contain colons, so the session token has a line of its own. */
const KEY_FILE = /^([^\s:]+):(\S+)(?:[^\S\r\n]*[\r\n]\s*([\w+/=.~-]+))?$/;

/** What a file with `ACCESS_KEY:SECRET_KEY` holds, as people save it; a text completes "FILE …" and says why it is of no use. */
export function bucketKeyIn(bytes: Uint8Array): BucketKey | string {
  try {
    const [, accessKeyId, secretAccessKey, sessionToken] = KEY_FILE.exec(textOf(bytes).trim()) ?? [];
    return accessKeyId === undefined || secretAccessKey === undefined
      ? "does not hold ACCESS_KEY:SECRET_KEY, with an optional session token on the next line"
      : { accessKeyId, secretAccessKey, ...(sessionToken !== undefined && { sessionToken }) };
  } catch (error) {
    if (error instanceof NotText) return error.message;
    throw error;
  }
}
