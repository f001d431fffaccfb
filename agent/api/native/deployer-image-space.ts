import { ImageFileSizes } from "#agent/lib/image-file-sizes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { checksumsOf, refuseImageSpace, versionsByDeployer } from "#shared/registry/deployers/image-space.ts";
import type { Deployer } from "#shared/registry/deployers/own-objects.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { NativeDeps } from "./native-deps.ts";

/** Hosts keep an upload that no image names for an hour. */
const UPLOAD_KEPT_MS = 3_600_000;
/** An upload counts as at least this large, which bounds their number. */
const UPLOAD_BYTES_MIN = 2 ** 20;

type Deps = Pick<NativeDeps, "queries" | "imageFiles" | "clock">;
type Uploads = Map<string, { readonly bytes: number; readonly untilMs: number }>;

/** Throws `forbidden` if a deployer's versions in `state` take more than its space. */
export async function requireImageSpace(
  { imageFiles }: Pick<Deps, "imageFiles">,
  state: Readonly<RegistryState>,
  { uid }: Deployer,
): Promise<void> {
  const sizes = await new ImageFileSizes(imageFiles).of(checksumsOf(versionsByDeployer(state).get(uid)));
  const refusal = refuseImageSpace(state, sizes);
  if (refusal !== null) throw AppError.of(refusal);
}

/** Counts the files that deployers upload through this agent toward their space, before any image names them. */
export class DeployerUploads {
  readonly #deps: Deps;
  readonly #sizes: ImageFileSizes;
  /** By the deployer's uid, and the file's checksum. */
  readonly #uploads = new Map<number, Uploads>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#sizes = new ImageFileSizes(deps.imageFiles);
  }

  /** Call it before each chunk of a file whose announced size is `size`. Throws `forbidden` if that does not fit. */
  async admit({ uid }: Deployer, checksum: string, size: number): Promise<void> {
    const { queries, clock } = this.#deps;
    const uploads: Uploads = this.#uploads.get(uid) ?? new Map();
    this.#uploads.set(uid, uploads);
    for (const [other, { untilMs }] of uploads) if (untilMs < clock.monotonicMs()) uploads.delete(other);
    let { bytes = -1 } = uploads.get(checksum) ?? {};
    if (bytes < size) {
      const own = checksumsOf(versionsByDeployer(queries.registry).get(uid));
      const sizes = await this.#sizes.of([...own, checksum]);
      // Any chunk keeps a finished file for another hour, whatever size it claims.
      bytes = Math.max(size, sizes.get(checksum) ?? 0, UPLOAD_BYTES_MIN);
      for (const [other, upload] of uploads) sizes.set(other, upload.bytes);
      const refusal = refuseImageSpace(queries.registry, sizes.set(checksum, bytes));
      if (refusal !== null) throw AppError.of(refusal);
    }
    uploads.set(checksum, { bytes, untilMs: clock.monotonicMs() + UPLOAD_KEPT_MS });
  }
}
