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

// Only root can give files away; tests of the package show the same on a whole host.
test.skipIf(!isRoot)("a program gets its files, and the agent keeps its own and the folder", () => {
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

test.skipIf(!isRoot)("only what is named is given where names are told", () => {
  give({ path: folder, names: ["data"] }, AGENT, PROGRAM);
  expect([at("data"), at("inner")]).toEqual(["12003:12003 666", "12001:12002 700"]);
});

test.skipIf(!isRoot)("nobody else's files change, whatever leads to them", () => {
  writeFileSync(join(folder, "roots"), "x", { mode: 0o600 });
  linkSync(join(elsewhere, "secret"), join(folder, "second-name"));
  chmodSync(join(elsewhere, "secret"), 0o600);
  give({ path: folder }, AGENT, PROGRAM);
  for (const name of ["roots", "second-name", "../elsewhere/secret"]) expect(at(name)).toBe("0:0 600");
});

test.skipIf(!isRoot)("a folder of somebody else's is refused, and so is a link", () => {
  expect(() => give({ path: elsewhere }, AGENT, PROGRAM)).toThrow("does not belong to the agent's user");
  symlinkSync(folder, join(elsewhere, "data"));
  expect(() => give({ path: join(elsewhere, "data") }, AGENT, PROGRAM)).toThrow("ENOTDIR");
});

test.skipIf(!isRoot)("a link of the agent's changes its owner, and its target does not", () => {
  lchownSync(join(folder, "link"), AGENT.uid, AGENT.gid);
  give({ path: folder }, AGENT, PROGRAM);
  expect([at("link"), at("../elsewhere/secret")]).toEqual(["12003:12003 777", "0:0 600"]);
});

test.skipIf(!isRoot)("a name that is not UTF-8 does not keep the agent from getting its files back", () => {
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
