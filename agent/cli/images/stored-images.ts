import { callApi, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import { PROBE_OFFSET, type Image } from "#shared/contract/images-and-secrets.ts";

/** What a pull needs to know about the cluster, so that it transfers only what is new. */
export interface StoredImages {
  readonly images: readonly Image[];
  /** The CPU architecture of most hosts that run containers. */
  readonly architecture?: string;
  /** Whether a host that is up has this file. */
  readonly has: (checksum: string) => Promise<boolean>;
}

export async function fetchStoredImages(target: Target): Promise<StoredImages> {
  const list = await callApi(target, "GET /images");
  const has = (checksum: string): Promise<boolean> =>
    callApi(target, "GET /image-files/:checksum", {
      checksum,
      query: { offset: PROBE_OFFSET },
    }).then(
      () => true,
      (error: unknown) => (error instanceof ResponseError ? false : Promise.reject(error as Error)),
    );
  return { ...list, has };
}
