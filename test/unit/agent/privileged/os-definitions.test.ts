import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import {
  requireAllowedDefinition,
  isAllowedScriptVariable,
  readDefinition,
} from "#agent/privileged/os-definitions.ts";
import { parametersFor, imagesOfDefinition } from "#shared/instances/os-definitions.ts";

async function directoryWith(files: Readonly<Record<string, string>>): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), "muster-definition-"));
  onTestFinished(() => rm(directory, { recursive: true }));
  for (const [name, text] of Object.entries(files)) await writeFile(join(directory, name), text);
  return directory;
}

const FILES = {
  create: "",
  verify: "",
  "variants.list": "\uFEFFsmall\r\n# none\r\n\r\n large ",
  "parameters.list": "\uFEFFfile-system\tWhich one\r\nword\r\n",
};

test.each([
  ["\uFEFF20\r\n25\r\n10\r\n", 20, ["small", "large"], ["file-system", "word"]],
  ["10\n15", 15, ["small", "large"], null],
  ["5\n10\n", 10, [], null],
])(
  "reads lists with BOM and CRLF, using the newest supported API version: %j",
  async (versionFile, apiVersion, variants, parameters) => {
    const directory = await directoryWith({ ...FILES, ganeti_api_version: versionFile });
    expect(readDefinition(directory)).toEqual({ apiVersion, variants, parameters });
  },
);

test.each([
  [{}, "the file ganeti_api_version is missing"],
  [{ ganeti_api_version: "10" }, "the file create is missing"],
  [{ ganeti_api_version: "20", create: "" }, "the file verify is missing"],
  [{ ganeti_api_version: "5", create: "" }, "must support one of the Ganeti OS API versions 20, 15, 10"],
])("rejects an invalid OS definition: %j", async (files, reason) => {
  const directory = await directoryWith(files);
  expect(() => readDefinition(directory)).toThrow(reason);
});

test("allows only directories named in a root-owned allowlist", async () => {
  const list = join(await directoryWith({ list: "/srv/os/\r\n" }), "list");
  for (const directory of ["/srv", "/srv/os/below"])
    expect(() => requireAllowedDefinition(directory, list)).toThrow(`echo ${directory} >>${list}`);
  expect(() => requireAllowedDefinition("/srv/os", list)).toThrow("must be owned by root");
});

test.each([
  ["INSTANCE_NAME", "web1.example.com", true],
  ["INSTANCE_HV_kernel_args", "ro console=ttyS0,38400", true],
  ["NIC_0_NETWORK_SUBNET", "192.0.2.0/24", true],
  ["INSTANCE_NAME", "../etc", false],
  ["INSTANCE_NAME", "-rf", false],
  ["INSTANCE_NAME", "a\n", false],
  ["INSTANCE_HV_kernel_args", "$(id)", false],
  ["INSTANCE_HV_kernel_path", "/etc/shadow", false],
  ["DISK_0_PATH", "sda", false],
  ["BASH_ENV", "a", false],
])("validates the agent-supplied variable %s=%j", (name, value, isAllowed) => {
  expect(isAllowedScriptVariable(name, value)).toBe(isAllowed);
});

test("expands a definition to all its variants, or to the one in its name", () => {
  const names = (name: string, variants: string[]) =>
    imagesOfDefinition(name, variants).map((one) => one.name);
  expect(names("os", [])).toEqual(["os"]);
  expect(names("os", ["a", "b"])).toEqual(["os+a", "os+b"]);
  expect(names("os+b", ["a", "b"])).toEqual(["os+b"]);
  expect(names("os+c", ["a", "b"])).toEqual([]);
});

test("passes only the definition's own parameters, not the generic VM ones", () => {
  expect(parametersFor({ word: "a", ssh_key: "b" }, ["word"])).toEqual({ word: "a" });
  expect(parametersFor({ wort: "a" }, ["word"])).toBe(
    "the OS definition has no parameter 'wort'; did you mean word?",
  );
  expect(parametersFor({ word: "a" }, null)).toEqual({});
});
