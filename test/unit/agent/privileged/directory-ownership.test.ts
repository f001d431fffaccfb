import {
  chmodSync,
  chownSync,
  lchownSync,
  linkSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { grantDirectory, reclaimDirectory } from "#agent/privileged/directory-ownership.ts";

const AGENT = { uid: 12_001, gid: 12_002 };
const PROGRAM = { uid: 12_003, gid: 12_003 };
const isRoot = process.getuid?.() === 0;

let directory: string;
let elsewhere: string;
beforeEach(() => {
  const root = mkdtempSync(join(tmpdir(), "muster-folders-"));
  [directory, elsewhere] = [join(root, "data"), join(root, "elsewhere")];
  for (const path of [directory, elsewhere, join(directory, "inner")]) mkdirSync(path, { mode: 0o700 });
  for (const name of ["data", "muster.pid", "inner/more", "../elsewhere/secret"])
    writeFileSync(join(directory, name), "x", { mode: 0o600 });
  symlinkSync(join(elsewhere, "secret"), join(directory, "link"));
  if (!isRoot) return;
  for (const name of [".", "data", "muster.pid", "inner", "inner/more"])
    chownSync(join(directory, name), AGENT.uid, AGENT.gid);
});
afterEach(() => rmSync(join(directory, ".."), { recursive: true }));

const ownerAndMode = (name: string): string => {
  const { uid, gid, mode } = lstatSync(join(directory, name));
  return `${uid}:${gid} ${(mode & 0o7777).toString(8)}`;
};

// Changing file ownership requires root. The package tests cover the same behaviour on a full host.
test.skipIf(!isRoot)("gives the program its files while the agent keeps the directory and PID file", () => {
  grantDirectory({ path: directory }, AGENT, PROGRAM);
  expect(ownerAndMode(".")).toBe("12001:12003 1770");
  expect([ownerAndMode("data"), ownerAndMode("inner"), ownerAndMode("inner/more")]).toEqual([
    "12003:12003 666",
    "12003:12003 777",
    "12003:12003 666",
  ]);
  expect(ownerAndMode("muster.pid")).toBe("12001:12002 600");
  reclaimDirectory({ path: directory }, AGENT, PROGRAM);
  expect(ownerAndMode(".")).toBe("12001:12002 700");
  expect([ownerAndMode("data"), ownerAndMode("inner/more")]).toEqual(["12001:12002 666", "12001:12002 666"]);
});

test.skipIf(!isRoot)("changes only the listed entries if names are given", () => {
  grantDirectory({ path: directory, names: ["data"] }, AGENT, PROGRAM);
  expect([ownerAndMode("data"), ownerAndMode("inner")]).toEqual(["12003:12003 666", "12001:12002 700"]);
});

test.skipIf(!isRoot)("leaves other users' files unchanged, even through links", () => {
  writeFileSync(join(directory, "roots"), "x", { mode: 0o600 });
  linkSync(join(elsewhere, "secret"), join(directory, "second-name"));
  chmodSync(join(elsewhere, "secret"), 0o600);
  grantDirectory({ path: directory }, AGENT, PROGRAM);
  for (const name of ["roots", "second-name", "../elsewhere/secret"])
    expect(ownerAndMode(name)).toBe("0:0 600");
});

test.skipIf(!isRoot)("rejects another user's directory and a symlink", () => {
  expect(() => grantDirectory({ path: elsewhere }, AGENT, PROGRAM)).toThrow(
    "does not belong to the agent's user",
  );
  symlinkSync(directory, join(elsewhere, "data"));
  expect(() => grantDirectory({ path: join(elsewhere, "data") }, AGENT, PROGRAM)).toThrow("ENOTDIR");
});

test.skipIf(!isRoot)("changes the owner of the agent's symlink but not of its target", () => {
  lchownSync(join(directory, "link"), AGENT.uid, AGENT.gid);
  grantDirectory({ path: directory }, AGENT, PROGRAM);
  expect([ownerAndMode("link"), ownerAndMode("../elsewhere/secret")]).toEqual(["12003:12003 777", "0:0 600"]);
});

test.skipIf(!isRoot)("returns files with non-UTF-8 names to the agent", () => {
  const path = Buffer.concat([Buffer.from(`${directory}/`), Buffer.of(0xff)]);
  writeFileSync(path, "");
  chownSync(path, PROGRAM.uid, PROGRAM.gid);
  reclaimDirectory({ path: directory }, AGENT, PROGRAM);
  expect(lstatSync(path).uid).toBe(AGENT.uid);
});

test.skipIf(!isRoot)("a sandbox does not get a file that has another hard link", () => {
  linkSync(join(directory, "data"), join(elsewhere, "live"));
  grantDirectory({ path: directory }, AGENT, { ...PROGRAM, isSandbox: true });
  expect([ownerAndMode("data"), ownerAndMode("inner/more")]).toEqual(["12001:12002 600", "12003:12003 666"]);
});
