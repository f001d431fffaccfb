import { Option, type Command } from "commander";

import { Tags } from "#shared/contract/ganeti-responses.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { withConnection, print, targetOf, type ConnectionOptions } from "./connection-options.ts";
import { callGaneti, runGanetiJob } from "./ganeti-client.ts";
import { parserOf } from "./api-client.ts";

/** Taggable resources other than the cluster: maps each CLI flag to its Ganeti API collection. */
const COLLECTION_BY_FLAG = {
  host: "nodes",
  group: "groups",
  instance: "instances",
  network: "networks",
} as const;
const FLAGS = Object.keys(COLLECTION_BY_FLAG) as (keyof typeof COLLECTION_BY_FLAG)[];

type Options = ConnectionOptions & Readonly<Partial<Record<keyof typeof COLLECTION_BY_FLAG, string>>>;

export function tagCommands(program: Command): void {
  const tags = program.command("tags").description("manage tags on the cluster and its resources");

  withResourceFlags(tags.command("list", { isDefault: true }).description("list tags")).action(
    async (options: Options) => {
      const found = await callGaneti(await targetOf(options), "GET", pathOf(options), parserOf(Tags));
      print(options, found, () => found.map(escapeControls).join("\n") || "no tags");
    },
  );

  for (const [name, method, done] of [
    ["add", "PUT", "added"],
    ["remove", "DELETE", "removed"],
  ] as const)
    withResourceFlags(tags.command(name).description(`${name} tags`))
      .argument("<tags...>")
      .action(async (given: readonly string[], options: Options) => {
        const query = new URLSearchParams(given.map((tag): [string, string] => ["tag", tag])).toString();
        const job = await runGanetiJob(await targetOf(options), method, `${pathOf(options)}?${query}`);
        print(options, job, () => escapeControls(`${done}: ${given.join(", ")}`));
      });
}

function withResourceFlags(command: Command): Command {
  for (const flag of FLAGS)
    command.addOption(
      new Option(`--${flag} <name>`, `use the tags of this ${flag} instead of the cluster's`).conflicts(
        FLAGS.filter((other) => other !== flag),
      ),
    );
  return withConnection(command);
}

function pathOf(options: Options): string {
  const flag = FLAGS.find((one) => options[one] !== undefined);
  return flag === undefined
    ? "/2/tags"
    : `/2/${COLLECTION_BY_FLAG[flag]}/${encodeURIComponent(options[flag] ?? "")}/tags`;
}
