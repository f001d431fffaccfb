import { Ajv } from "ajv";
import { expect, test } from "vitest";
import { parse } from "yaml";

import { checkDocument } from "#shared/contract/check-document.ts";
import { Manifest, MANIFEST_SCHEMA } from "#shared/contract/manifest.ts";
import { blocksIn, readPage } from "#test/support/manual/doc-commands.ts";
import { validateQuotedCommand } from "#test/support/manual/parse-command.ts";

// Checks the manual's tables for Compose against the manifest's schema and the CLI.

/** The keys of a service in the Compose Specification. */
const SERVICE_KEYS =
  `annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs
  container_name cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset
  credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint
  env_file environment expose extends external_links extra_hosts gpus group_add healthcheck hostname image init ipc
  isolation label_file labels links logging mac_address mem_limit mem_reservation mem_swappiness memswap_limit models
  network_mode networks oom_kill_disable oom_score_adj pid pids_limit platform ports post_start pre_stop privileged
  profiles provider pull_policy pull_refresh_after read_only restart runtime scale secrets security_opt shm_size
  stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits use_api_socket user userns_mode uts
  volumes volumes_from working_dir`.split(/\s+/);

const validate = new Ajv({ strictTypes: false }).compile(MANIFEST_SCHEMA);

/** Returns the cells of the page's tables that have this header. */
function rowsOf(page: string, header: string): readonly (readonly string[])[] {
  return readPage(page)
    .split("\n\n")
    .filter((block) => block.startsWith(header))
    .flatMap((table) => table.trim().split("\n").slice(2))
    .map((row) => row.split("|").slice(1, -1));
}

const codeIn = (cell = ""): string[] => [...cell.matchAll(/`([^`]+)`/g)].map(([, code = ""]) => code);

/** Returns the sections of a manifest whose workloads take a field. */
function sectionsThatTake(field: string): string[] {
  return ["scaling_groups", "instances"].filter((section) => {
    const manifest = { [section]: { web: { image: "web", ...(parse(field) as object) } } };
    return validate(manifest) && "value" in checkDocument(Manifest, manifest);
  });
}

test.each(["COMPOSE", "COMPOSE-KEYS"])("each field in %s is valid exactly where its note says", (page) => {
  const rows = rowsOf(page, "| Compose | Manifest | Notes |");
  expect(rows.length).toBeGreaterThan(10);
  for (const [, fields, note = ""] of rows) {
    const sections = ["scaling_groups", ...(note.includes("Only a scaling group") ? [] : ["instances"])];
    for (const field of codeIn(fields)) expect([field, sectionsThatTake(field)]).toEqual([field, sections]);
  }
});

test("the reference lists every key of a Compose service", () => {
  const listed = [
    ...rowsOf("COMPOSE-KEYS", "| Compose | Manifest |").flatMap(([keys]) => codeIn(keys)),
    ...rowsOf("COMPOSE-KEYS", "| Subject | Keys |").flatMap(([, keys]) => codeIn(keys)),
  ].map((key) => key.split(".")[0]);
  expect(SERVICE_KEYS.filter((key) => !listed.includes(key))).toEqual([]);
});

test("the equivalents of Compose's commands parse", () => {
  const commands = rowsOf("COMPOSE-KEYS", "| `docker compose` |").flatMap(([, cell]) => codeIn(cell));
  expect(commands.length).toBeGreaterThan(5);
  for (const command of commands)
    expect([command, validateQuotedCommand(command.split(" "))]).toEqual([command, null]);
});

test("the guide's Compose file uses only Compose's keys, and its manifest has each of the services", () => {
  const [compose = {}, manifest = {}] = blocksIn(readPage("COMPOSE"), "yml|yaml").map(
    (text) => parse(text, { merge: true }) as Record<string, Record<string, object>>,
  );
  const { services = {} } = compose;
  expect(SERVICE_KEYS).toEqual(expect.arrayContaining(Object.values(services).flatMap(Object.keys)));
  expect(Object.keys({ ...manifest["databases"], ...manifest["scaling_groups"] })).toEqual(
    Object.keys(services),
  );
});
