import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { constants, zstdDecompressSync } from "node:zlib";

// A golden copy is all that a release has stored for one cluster, after a power cut. It never changes. Its archive has:
//
//   host-N/           each host's data directory, with its log, databases, disks, exports and local backups
//   registry.backup   a registry backup from just before the power cut
//   store/            the backup store, if the cluster has one, and `backup.key`, which decrypts it

export interface GoldenCopy {
  readonly name: string;
  /** The releases that the cluster has run, oldest first. */
  readonly history: readonly [string, ...string[]];
  /** The number of its fixed fleet. The data names that fleet's directory and addresses. */
  readonly fleet: number;
  /** Whether backups go to an encrypted store, instead of staying on the hosts. */
  readonly hasStore?: boolean;
  /** Names of objects that would only repeat another copy's large files. */
  readonly without?: readonly string[];
}

export const GOLDEN_COPIES: readonly GoldenCopy[] = [
  { name: "0.1.0", history: ["0.1.0"], fleet: 1 },
  { name: "0.2.0", history: ["0.2.0"], fleet: 2 },
  { name: "0.3.0", history: ["0.3.0"], fleet: 3 },
  { name: "0.4.0", history: ["0.4.0"], fleet: 4, hasStore: true },
  { name: "0.5.0", history: ["0.5.0"], fleet: 5, hasStore: true },
  { name: "0.6.0", history: ["0.6.0"], fleet: 6, hasStore: true },
  { name: "0.6.0-from-0.4.0", history: ["0.4.0", "0.6.0"], fleet: 7, without: ["a PostgreSQL"] },
];

/** What a golden copy must contain, as its release reported it. */
export interface Contents {
  /** The names of its entries in the tables of objects. */
  readonly objects: readonly string[];
  /** The IDs of the jobs that were running at the power cut. */
  readonly unfinishedJobs: readonly number[];
  /** The number of records in each table of the registry backup. */
  readonly records: Readonly<Record<string, number>>;
  /** Each host's environment variables. */
  readonly hosts: readonly Readonly<Record<string, string>>[];
}

/** The compression window spans the archive, because the hosts hold nearly the same data. */
export const WINDOW_LOG = 28;

export function pathOf({ name }: GoldenCopy, extension: "json" | "tar.zst"): string {
  return join(import.meta.dirname, "copies", `${name}.${extension}`);
}

export function contentsOf(copy: GoldenCopy): Contents {
  return JSON.parse(readFileSync(pathOf(copy, "json"), "utf8")) as Contents;
}

/** Unpacks the files that match the patterns, by default all. */
export function unpack(copy: GoldenCopy, directory: string, ...patterns: readonly string[]): void {
  const params = { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG };
  const input = zstdDecompressSync(readFileSync(pathOf(copy, "tar.zst")), { params });
  execFileSync("tar", ["-x", "--numeric-owner", "--wildcards", ...patterns], { cwd: directory, input });
}
