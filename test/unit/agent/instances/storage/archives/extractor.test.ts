import { execFileSync } from "node:child_process";
import {
  lstat,
  mkdir,
  mkdtemp,
  open,
  readdir,
  readFile,
  readlink,
  rm,
  stat,
  writeFile,
} from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ArchiveExtractor } from "#agent/instances/storage/archives/extractor.ts";

// Verifies that GNU tar archives are extracted faithfully, and that no archive can create anything but regular files
// and directories at the paths where an instance expects them.

const MIB = 1024 * 1024;
let root: string;
let from: string;
let into: string;

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-unpacking-"));
  [from, into] = [join(root, "from"), join(root, "into")];
  await mkdir(join(from, "home"), { recursive: true });
});
afterEach(() => rm(root, { recursive: true }));

/** Extracts an archive in unaligned chunks, as they would arrive over a network. */
async function unpack(
  archive: Buffer,
  options: Partial<Parameters<typeof ArchiveExtractor.into>[1]> = {},
): Promise<readonly string[]> {
  await using unpacking = await ArchiveExtractor.into(into, { diskMax: 64, keepsLinks: true, ...options });
  for (let at = 0; at < archive.length; at += 70_001)
    await unpacking.write(archive.subarray(at, at + 70_001));
  return await unpacking.finish();
}

/** Runs tar with the options that agents 0.1.0 and 0.2.0 use, plus any extra arguments. */
const tar = (...more: string[]): Buffer =>
  execFileSync("tar", ["-C", from, "--numeric-owner", "--sparse", ...more, "-cf", "-", "."], {
    maxBuffer: 256 * MIB,
  });
const sh = (script: string) => execFileSync("sh", ["-ec", script], { cwd: from, stdio: "pipe" });

describe("well-formed archives", () => {
  test("extracts a fragmented sparse disk and preserves its holes", async () => {
    await using disk = await open(join(from, "disk-d"), "w");
    for (let n = 0; n < 100; n += 1) await disk.write(Buffer.alloc(8192, `${n}`), 0, null, n * 65_536 + 4096);
    await disk.truncate(64 * MIB);
    await unpack(tar());
    execFileSync("cmp", [join(from, "disk-d"), join(into, "disk-d")]);
    const { blocks, mode } = await stat(join(into, "disk-d"));
    expect([blocks * 512 < 4 * MIB, mode & 0o777]).toEqual([true, 0o600]);
  });

  test("extracts a sparse file whose size overflows the octal header field", async () => {
    sh("truncate -s 9G home/map; printf end | dd of=home/map bs=1 seek=9663676416 conv=notrunc 2>/dev/null");
    await unpack(tar());
    expect((await stat(join(into, "home", "map"))).size).toBe(9 * 1024 * MIB + 3);
  });

  test("extracts executables, symlinks, hard links, long names and non-UTF-8 names", async () => {
    const long = `${"n".repeat(200)}/${"m".repeat(200)}`;
    sh(`cd home; printf x >run; chmod 4755 run; ln run twin; ln -s run link; ln -s /usr/bin/env out
      mkdir -p ${long}; printf deep >${long}/file; printf latin >"$(printf 'caf\\351')"; mkfifo fifo; touch -d @5 run`);
    expect(await unpack(tar())).toEqual([]);
    const home = join(into, "home");
    const run = await stat(join(home, "run"));
    expect([run.mode & 0o7777, run.mtimeMs, run.nlink]).toEqual([0o700, 5000, 2]);
    expect([await readlink(join(home, "link")), await readlink(join(home, "out"))]).toEqual([
      "run",
      "/usr/bin/env",
    ]);
    expect(await readFile(join(home, long, "file"), "utf8")).toBe("deep");
    const names = await readdir(Buffer.from(home), { encoding: "buffer" });
    expect(names.map((name) => name.toString("latin1"))).toContain("café");
    expect(names.map(String)).not.toContain("fifo");
  });
});

describe("untrusted archives", () => {
  test("keeps only symlinks that stay inside the home directory", async () => {
    sh(`cd home; mkdir -p a/b; ln -s ../../c a/b/stays; ln -s ../.. a/b/up; ln -s /etc etc
      ln -s ../../../disk-d a/b/disk; ln -s b/up/../x a/round; ln -s .. top`);
    const leftOut = await unpack(tar(), { keepsLinks: false });
    expect(leftOut.toSorted()).toEqual(["home/a/b/disk", "home/a/round", "home/etc", "home/top"]);
    expect(await readlink(join(into, "home", "a", "b", "stays"))).toBe("../../c");
  });

  const HOSTILE: Readonly<Record<string, readonly [script: string, expectedError: string]>> = {
    "a home that is a link": [
      "rmdir home; ln -s /tmp home; tar -cf x home",
      "home is not a regular file or directory",
    ],
    "a disk that is a link": ["ln -s /etc/passwd disk-d; tar -cf x disk-d", "disk-d is not a regular file"],
    "a disk that is a second name": [
      "echo 1 >disk-c; ln disk-c disk-d; tar -cf x disk-c disk-d",
      "disk-d is not a regular file",
    ],
    "a disk that is a folder": ["mkdir disk-d; tar -cf x disk-d", "disk-d is not a regular file"],
    "a name that leads up": ["echo 1 >f; tar -cPf x --transform='s,^f,home/../../f,' f", "home/../../f"],
    "a name that begins at the root": ["echo 1 >f; tar -cPf x --transform='s,^f,/tmp/f,' f", "/tmp/f"],
    "a file through a link": [
      "echo 1 >f; ln -s /tmp home/a; tar -cf x home; tar -rf x --transform='s,^f,home/a/f,' f",
      "cannot be written",
    ],
    "a link through a link": [
      "ln -s f g; ln -s /tmp home/a; tar -cf x home; tar -rf x --transform='s,^g,home/a/g,rSH' g",
      "cannot be written",
    ],
    "a second name of a disk": [
      "echo 1 >disk-d; ln disk-d home/d; tar -cf x disk-d home",
      "a hard link to a file outside",
    ],
    "a disk that is too large": [
      "truncate -s 65M disk-d; tar -cSf x disk-d",
      "is 65 MiB; the limit is 64 MiB",
    ],
    "a mark that is too large": ["truncate -s 2M installed; tar -cSf x installed", "is 2 MiB"],
    "half an archive": [
      "head -c 9999 /dev/urandom >disk-d; tar -cf - disk-d | head -c 5000 >x",
      "is truncated",
    ],
    "anything else": ["head -c 99999 /dev/urandom >x", "cannot read the disk archive"],
  };
  test.each(Object.keys(HOSTILE))("rejects %s", async (name) => {
    const [script = "", expectedError = ""] = HOSTILE[name] ?? [];
    sh(script);
    await expect(unpack(await readFile(join(from, "x")))).rejects.toThrow(expectedError);
    await expect(lstat("/tmp/f")).rejects.toThrow();
    await expect(lstat("/tmp/g")).rejects.toThrow();
  });

  test("aborts extraction before the disk fills up", async () => {
    await writeFile(join(from, "home", "large"), Buffer.alloc(100 * MIB, 1));
    let free = 200 * MIB;
    const space = async () => ({ totalBytes: 1000 * MIB, freeBytes: (free -= 40 * MIB), hasFreeFiles: true });
    await expect(unpack(tar(), { space })).rejects.toThrow("does not have enough free space");
    expect((await stat(join(into, "home", "large"))).size).toBeLessThan(100 * MIB);
  });
});
