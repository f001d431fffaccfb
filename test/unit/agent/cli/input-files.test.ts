import { execFileSync } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { beforeEach, expect, test, vi } from "vitest";

import { readPublicKeys, readUserData } from "#agent/cli/instances/cloud-init-files.ts";
import { readText } from "#agent/cli/command/read-text-file.ts";
import { parseZoneWeights } from "#agent/cli/orchestrator/parse-zone-weights.ts";

const KEY = "ssh-ed25519 AAAAC3Nz ann";
let file: string;
beforeEach(async () => {
  const directory = await mkdtemp(join(tmpdir(), "muster-input-"));
  file = join(directory, "input");
  return () => rm(directory, { recursive: true });
});

test("a pipe is read to its end", async () => {
  execFileSync("mkfifo", [file]);
  // Larger than the pipe buffer, so several reads are needed.
  const bytes = 2 * 1024 * 1024;
  const [text] = await Promise.all([readText(file, bytes), writeFile(file, "x".repeat(bytes))]);
  expect(text.length).toBe(bytes);
});

test("a file above the limit is refused, not truncated", async () => {
  await writeFile(file, "x".repeat(1025));
  await expect(readText(file, 1024)).rejects.toThrow("larger than 1 KiB");
});

test.each([
  ["PuTTY-User-Key-File-3: ssh-ed25519\r\nPrivate-Lines: 1\r\n", "is a private key"],
  [`${KEY}\n-----BEGIN OPENSSH PRIVATE KEY-----`, "is a private key"],
  ["---- BEGIN SSH2 PUBLIC KEY ----\nAAAA", "ssh-keygen -i"],
  ["", "has no public key"],
  [`# ${KEY}`, "has no public key"],
])("--ssh-key refuses %j", async (text, message) => {
  await writeFile(file, text);
  await expect(readPublicKeys(file, vi.fn())).rejects.toThrow(message);
});

test.each([
  [`# team\n${KEY}\n\nno-pty sk-ssh-ed25519@openssh.com AAAAGn`, 0, readPublicKeys],
  ["ssh-rsa AAAAB3\nwrapped== ann", 1, readPublicKeys],
  ["\n#cloud-config\n{}", 0, readUserData],
  ["#!/bin/sh", 0, readUserData],
  ["Content-Type: multipart/mixed\nMIME-Version: 1.0", 0, readUserData],
  ["# cloud-config\npackages: [nginx]", 1, readUserData],
])("%j is accepted with %i warnings", async (text, warnings, read) => {
  const warn = vi.fn();
  await writeFile(file, text);
  expect(await read(file, warn)).toBe(text);
  expect(warn).toHaveBeenCalledTimes(warnings);
});

test("a weight with an ambiguous separator is refused", () => {
  const zones = [
    { id: 1, name: "a" },
    { id: 2, name: "b" },
  ];
  const weight = (table: string) => parseZoneWeights(table, zones)["1"]?.["2"];
  for (const table of [',b\na,"1,500"', ";b\na;1.500"])
    expect(() => weight(table)).toThrow("write 1500 or 1.5000");
  expect([",b\na,1.500", ";b\na;1,5", ";b\na;1.5000"].map(weight)).toEqual([1.5, 1.5, 1.5]);
});
