import { rename } from "node:fs/promises";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { constants, createZstdCompress, createZstdDecompress } from "node:zlib";

import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { ArchiveExtractor } from "#agent/instances/storage/archives/extractor.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";

// The backup of a program or container has two compressed tar archives, which need no muster to be read. One has the
// raw disks as sparse files, `disk-0` and so on. The other has the directory `home`. A named volume's backup has only
// the first.

export const DISKS_ARCHIVE = "disks.tar.zst";
export const HOME_ARCHIVE = "home.tar.zst";

const CHUNK_BYTES = 2 ** 20;

export async function compress(archive: Readable, path: string, signal: AbortSignal): Promise<void> {
  const params = { [constants.ZSTD_c_compressionLevel]: 1 };
  const file = (await WorkloadPath.entry(path).open("create")).createWriteStream();
  await pipeline(archive, createZstdCompress({ params, chunkSize: CHUNK_BYTES }), file, { signal });
}

interface Unpacking {
  /** The size of the largest disk in MiB. */
  readonly diskMax: number;
  readonly owner: SystemUser | null;
  readonly signal: AbortSignal;
}

/** Extracts both archives of a backup in `from`, and deletes them. Returns the new directory with their contents. */
export async function unpackArchives(from: string, options: Unpacking): Promise<string> {
  const disks = await unpackArchive(from, DISKS_ARCHIVE, options);
  await rename(join(await unpackArchive(from, HOME_ARCHIVE, options), "home"), join(disks, "home"));
  return disks;
}

/** Like `unpackArchives`, for one of them. */
export async function unpackArchive(
  from: string,
  name: string,
  { signal, ...options }: Unpacking,
): Promise<string> {
  const [archive, into] = [new WorkloadPath(from).below(name), join(from, `${name}.contents`)];
  await using extractor = await ArchiveExtractor.into(into, { ...options, keepsLinks: true });
  await pipeline(
    (await archive.open()).createReadStream({ highWaterMark: CHUNK_BYTES }),
    createZstdDecompress({ chunkSize: CHUNK_BYTES }),
    async (chunks: AsyncIterable<Buffer>) => {
      for await (const chunk of chunks) await extractor.write(chunk);
    },
    { signal },
  );
  await extractor.finish();
  await archive.remove();
  return into;
}
