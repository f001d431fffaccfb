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

import { give, take } from "#agent/privileged/folders.ts";

const AGENT = { uid: 12_001, gid: 12_002 };
const PROGRAM = { uid: 12_003, gid: 12_003 };
const isRoot = process.getuid?.() === 0;

let folder: string;
let elsewhere: string;
beforeEach(() => {
  const root = mkdtempSync(join(tmpdir(), "muster-folders-"));
  [folder, elsewhere] = [join(root, "data"), join(root, "elsewhere")];
  for (const path of [folder, elsewhere, join(folder, "inner")]) mkdirSync(path, { mode: 0o700 });
  for (const name of ["data", "muster.pid", "inner/more", "../elsewhere/secret"])
    writeFileSync(join(folder, name), "x", { mode: 0o600 });
  symlinkSync(join(elsewhere, "secret"), join(folder, "link"));
  if (!isRoot) return;
  for (const name of [".", "data", "muster.pid", "inner", "inner/more"])
    chownSync(join(folder, name), AGENT.uid, AGENT.gid);
});
afterEach(() => rmSync(join(folder, ".."), { recursive: true }));

const at = (name: string): string => {
  const { uid, gid, mode } = lstatSync(join(folder, name));
  return `${uid}:${gid} ${(mode & 0o7777).toString(8)}`;
};

// Changing file ownership requires root. The package tests cover the same behaviour on a full host.
test.skipIf(!isRoot)("gives the program its files while the agent keeps the directory and PID file", () => {
  give({ path: folder }, AGENT, PROGRAM);
  expect(at(".")).toBe("12001:12003 1770");
  expect([at("data"), at("inner"), at("inner/more")]).toEqual([
    "12003:12003 666",
    "12003:12003 777",
    "12003:12003 666",
  ]);
  expect(at("muster.pid")).toBe("12001:12002 600");
  take({ path: folder }, AGENT, PROGRAM);
  expect(at(".")).toBe("12001:12002 700");
  expect([at("data"), at("inner/more")]).toEqual(["12001:12002 666", "12001:12002 666"]);
});

test.skipIf(!isRoot)("changes only the listed entries if names are given", () => {
  give({ path: folder, names: ["data"] }, AGENT, PROGRAM);
  expect([at("data"), at("inner")]).toEqual(["12003:12003 666", "12001:12002 700"]);
});

test.skipIf(!isRoot)("leaves other users' files unchanged, even through links", () => {
  writeFileSync(join(folder, "roots"), "x", { mode: 0o600 });
  linkSync(join(elsewhere, "secret"), join(folder, "second-name"));
  chmodSync(join(elsewhere, "secret"), 0o600);
  give({ path: folder }, AGENT, PROGRAM);
  for (const name of ["roots", "second-name", "../elsewhere/secret"]) expect(at(name)).toBe("0:0 600");
});

test.skipIf(!isRoot)("rejects another user's directory and a symlink", () => {
  expect(() => give({ path: elsewhere }, AGENT, PROGRAM)).toThrow("does not belong to the agent's user");
  symlinkSync(folder, join(elsewhere, "data"));
  expect(() => give({ path: join(elsewhere, "data") }, AGENT, PROGRAM)).toThrow("ENOTDIR");
});

test.skipIf(!isRoot)("changes the owner of the agent's symlink but not of its target", () => {
  lchownSync(join(folder, "link"), AGENT.uid, AGENT.gid);
  give({ path: folder }, AGENT, PROGRAM);
  expect([at("link"), at("../elsewhere/secret")]).toEqual(["12003:12003 777", "0:0 600"]);
});

test.skipIf(!isRoot)("returns files with non-UTF-8 names to the agent", () => {
  const path = Buffer.concat([Buffer.from(`${folder}/`), Buffer.of(0xff)]);
  writeFileSync(path, "");
  chownSync(path, PROGRAM.uid, PROGRAM.gid);
  take({ path: folder }, AGENT, PROGRAM);
  expect(lstatSync(path).uid).toBe(AGENT.uid);
});

test.skipIf(!isRoot)("a sandbox does not get a file that has another hard link", () => {
  linkSync(join(folder, "data"), join(elsewhere, "live"));
  give({ path: folder }, AGENT, { ...PROGRAM, isSandbox: true });
  expect([at("data"), at("inner/more")]).toEqual(["12001:12002 600", "12003:12003 666"]);
});
