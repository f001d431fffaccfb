import { Option, type Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import {
  withConnection,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import type { TagSubject } from "#shared/contract/tags.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

/** The resources that have tags, besides the cluster. */
const FLAGS = ["host", "group", "instance", "network"] as const;

type Options = ConnectionOptions & TagSubject;

export function tagCommands(program: Command): void {
  const tags = program.command("tags").description("manage tags on the cluster and its resources");

  withResourceFlags(tags.command("list", { isDefault: true }).description("list tags")).action(
    async (options: Options) => {
      const { tags: found } = await callApi(await targetOf(options), "GET /tags", {
        query: subjectOf(options),
      });
      print(options, found, () => found.map(escapeControls).join("\n") || "no tags");
    },
  );

  for (const [name, done] of [
    ["add", "added"],
    ["remove", "removed"],
  ] as const)
    withResourceFlags(tags.command(name).description(`${name} tags`))
      .argument("<tags...>")
      .action(async (given: readonly string[], options: Options) => {
        const body = { ...subjectOf(options), tags: given };
        const job = await runJob(await targetOf(options), nativeRequest(`POST /tags/${name}`, { body }));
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

function subjectOf({ host, group, instance, network }: Options) {
  return { host, group, instance, network };
}
