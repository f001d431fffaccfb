import type { ImageFiles } from "#agent/ports/images.ts";
import { PROBE_OFFSET } from "#shared/contract/images-and-secrets.ts";

const REMEMBERED_MAX = 65_536;

/** Asks the hosts for the sizes of image files. A checksum's size never changes, so it is remembered. */
export class ImageFileSizes {
  readonly #files: Pick<ImageFiles, "read">;
  readonly #known = new Map<string, number>();

  constructor(files: Pick<ImageFiles, "read">) {
    this.#files = files;
  }

  /** Returns the sizes in bytes, without the files that no live host has. */
  async of(checksums: Iterable<string>): Promise<Map<string, number>> {
    if (this.#known.size > REMEMBERED_MAX) this.#known.clear();
    const sizes = new Map<string, number>();
    for (const checksum of checksums) {
      const size =
        this.#known.get(checksum) ?? (await this.#files.read(checksum, PROBE_OFFSET).catch(() => null))?.size;
      if (size !== undefined) for (const map of [sizes, this.#known]) map.set(checksum, size);
    }
    return sizes;
  }
}
