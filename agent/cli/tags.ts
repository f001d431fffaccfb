import { Option, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { Tags } from "#shared/contract/everyday.ts";
import { visible } from "#shared/lib/visible.ts";

import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { ask, finish } from "./instance-calls.ts";

/** Taggable resources other than the cluster: maps each CLI flag to its Ganeti API collection. */
const TAGGED = { host: "nodes", group: "groups", instance: "instances", network: "networks" } as const;
const FLAGS = Object.keys(TAGGED) as (keyof typeof TAGGED)[];

type Options = Connection & Readonly<Partial<Record<keyof typeof TAGGED, string>>>;

/** Registers `muster tags` and its subcommands. */
export function tagCommands(program: Command): void {
  const tags = program
    .command("tags")
    .description("list and change the tags of the cluster, or of something in it");

  tagged(tags.command("list", { isDefault: true }).description("list tags")).action(
    async (options: Options) => {
      const found = await ask(await targetOf(options), "GET", pathOf(options), (body) => checked(Tags, body));
      print(options, found, () => found.map(visible).join("\n") || "there is no tag");
    },
  );

  for (const [name, method, done] of [
    ["add", "PUT", "added"],
    ["remove", "DELETE", "removed"],
  ] as const)
    tagged(tags.command(name).description(`${name} tags`))
      .argument("<tags...>")
      .action(async (given: readonly string[], options: Options) => {
        const query = new URLSearchParams(given.map((tag): [string, string] => ["tag", tag])).toString();
        const job = await finish(await targetOf(options), method, `${pathOf(options)}?${query}`);
        print(options, job, () => visible(`${done}: ${given.join(", ")}`));
      });
}

function tagged(command: Command): Command {
  for (const flag of FLAGS)
    command.addOption(
      new Option(`--${flag} <name>`, `of this ${flag}`).conflicts(FLAGS.filter((other) => other !== flag)),
    );
  return connecting(command);
}

function pathOf(options: Options): string {
  const flag = FLAGS.find((one) => options[one] !== undefined);
  return flag === undefined
    ? "/2/tags"
    : `/2/${TAGGED[flag]}/${encodeURIComponent(options[flag] ?? "")}/tags`;
}
