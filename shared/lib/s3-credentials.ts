import { TextEncodingError, decodeTextFile } from "./decode-text.ts";

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  /** The S3 session token. Set only for temporary credentials. */
  readonly sessionToken?: string;
}

/** Format of an S3 credentials file. A secret key may contain colons, so the session token has its own line. */
const KEY_FILE = /^([^\s:]+):(\S+)(?:[^\S\r\n]*[\r\n]\s*([\w+/=.~-]+))?$/;

/** Parses an `ACCESS_KEY:SECRET_KEY` file, or returns an error to print after its path. */
export function parseS3Credentials(bytes: Uint8Array): S3Credentials | string {
  try {
    const [, accessKeyId, secretAccessKey, sessionToken] = KEY_FILE.exec(decodeTextFile(bytes).trim()) ?? [];
    return accessKeyId === undefined || secretAccessKey === undefined
      ? "must contain ACCESS_KEY:SECRET_KEY, with an optional session token on the next line"
      : { accessKeyId, secretAccessKey, ...(sessionToken !== undefined && { sessionToken }) };
  } catch (error) {
    if (error instanceof TextEncodingError) return error.message;
    throw error;
  }
}
