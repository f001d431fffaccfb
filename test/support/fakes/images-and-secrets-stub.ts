import type { RestApiDeps } from "#agent/api/rest-api.ts";

const unused = (): Promise<never> => Promise.reject(new Error("this test has no image files and no secrets"));

/** For tests of other routes. */
export const IMAGES_AND_SECRETS_STUB: Pick<RestApiDeps, "imageFiles" | "secrets"> = {
  imageFiles: {
    write: unused,
    read: unused,
    writeFile: unused,
    readFile: () => ({ [Symbol.asyncIterator]: () => ({ next: unused }) }),
    exists: async () => false,
  },
  secrets: { encrypt: unused, open: () => null },
};

/** For tests of a host's databases that move no RDB file. */
export const DUMP_TRANSFER_STUB = {
  files: IMAGES_AND_SECRETS_STUB.imageFiles,
  secrets: { open: () => null },
  datagramKey: {
    current: () => Buffer.alloc(32, 1).toString("base64"),
    onChange: () => new DisposableStack(),
  },
};
