import { parseSync, Visitor, type ESTree } from "rolldown/utils";
import { expect, test } from "vitest";

import { read, repositoryFiles } from "./repository-files.ts";

type WordList = readonly (readonly [pattern: string, instead: string])[];

/** Retired words, as regular expressions, and the terms to use instead. */
const RETIRED: WordList = [
  ["anew", "again, restart, reinitialize"],
  ["(un)?answer(s|ed|ing)?", "response, return, acknowledge"],
  ["apart", "isolated"],
  ["consent(s|ed|ers)?", "failsafe lease"],
  ["demand(s|ed)?", "require"],
  ["doors?", "listener"],
  ["dut(y|ies)", "controller"],
  ["elastic", "scaling group"],
  ["farewells?", "deletion hook"],
  ["folders?", "directory"],
  ["founding|founder", "create"],
  ["gathering", "debounce"],
  ["heirs?", "candidate, in-sync replica"],
  ["judg(e|es|ed|ing|ement)", "validate, classify"],
  ["keepers?", "reconciler, scheduler, renewer"],
  ["knock(s|ed)?", "probe"],
  ["mastership|reigns?", "primary role, term"],
  ["mend(s|ed|ing)?", "repair"],
  ["metronome", "ticker"],
  ["offices?", "manager"],
  ["passages?", "proxy connection"],
  ["patience", "timeout"],
  ["scenes?", "cluster view"],
  ["(un|re)?seal(s|ed|ing)?", "read-only fence, encrypt"],
  ["seats?", "set member"],
  ["(some|no|any|every)body|whoever", "the name of the subject"],
  ["succession", "election"],
  ["tell(s|ing)?|(un)?told|said", "report, send, log"],
  ["troubles?", "host issue"],
  ["(un)?wanted", "desired"],
  ["wish(es|ed)?", "spec, request"],
];

/** Retired only in what users read. Code keeps some of them, as released field names or in another meaning. */
const RETIRED_IN_PROSE: WordList = [
  ["again and again", "crash-looping, repeatedly"],
  ["(?<!certificate )authority", "CA"],
  ["cards?", "NIC"],
  ["curves", "graphs"],
  ["for good", "permanently"],
  ["leads to", "proxies to"],
  ["left out", "omitted, default"],
  ["majority", "quorum"],
  ["masters?", "primary"],
  ["processors?", "CPU, vCPU"],
  ["promises?", "durability"],
  ["room", "free space, capacity"],
  ["takes? (the )?writes", "primary"],
];

/** Files whose strings are fixed by a protocol or a stored format, and the retired words that they may contain. */
const FIXED_WORDING: readonly (readonly [path: RegExp, words: RegExp])[] = [
  // Metrics are a released interface, including their help text.
  [/^agent\/telemetry\/metrics\//, /./],
  // The terms of Ganeti, Sentinel and the orchestrator.
  [/ganeti|orchestrator\/response-views|\/discovery\//, /master|trouble/i],
  // The removed names of flags and commands, which the CLI refuses by naming their replacements.
  [/^agent\/cli\/command\/old-names/, /./],
  // HAProxy's name for its supervising process.
  [/haproxy\/replies/, /master/],
  // A CPU model name, and a method of a bundled library.
  [/^docs\/reference\/results\//, /Processor/],
  [/^packaging\/bundle/, /seal/],
];

/**
 * Released names of API fields, flags, settings, labels, log fields, stored records and messages, and keys of recorded
 * fixtures. Each may name a property, but not a variable, function or type.
 */
const PUBLIC_PROPERTIES: ReadonlySet<string> = new Set(
  `anew answer answered_version answers apart append_answer consented DatabaseWish duty elastic
  elastic_cluster_locked elastic_clusters elastic_degraded elastic_down elastic_in_use elastic_inherited_behavior
  elastic_node elastic_refused elasticClusters elasticNodes folder folders
  heartbeat_answer knocks mastership patience_s pre_vote_answer said sealed
  sealed_repl_user sealed_user sealedAt seals tells trouble Trouble troubles Troubles vote_answer wanted wish`.split(
    /\s+/,
  ),
);

const RULES = RETIRED.map(([pattern, instead]) => ({ pattern: new RegExp(`^(${pattern})$`, "i"), instead }));
const ANY_RULE = new RegExp(RETIRED.map(([pattern]) => pattern).join("|"), "i");

/** Returns one message for each retired word in a name or in prose. Quoted text and flags are exempt. */
function retiredWordsIn(text: string): string[] {
  if (!ANY_RULE.test(text)) return [];
  const words =
    text.replaceAll(/`[^`]*`|"[^"]*"|--\w+|\$\w+/g, " ").match(/[A-Z]+(?![a-z])|[A-Z]?[a-z]+/g) ?? [];
  return words.flatMap((word) =>
    RULES.filter(({ pattern }) => pattern.test(word)).map(
      ({ instead }) => `"${word}" in "${text.trim()}": use ${instead}`,
    ),
  );
}

/** Returns the comments, identifiers, test titles and log messages of a module, without public property names. */
function textsOfModule(path: string, source: string): string[] {
  const { program, comments } = parseSync(path, source);
  const texts = comments.map(({ value }) => value);
  const keys = new Set<ESTree.Node>();
  const addKey = ({ key }: { key: ESTree.Node }) => void keys.add(key);
  const addString = (node?: ESTree.Node) => {
    if (node?.type === "Literal") texts.push(String(node.value));
    if (node?.type === "TemplateLiteral") texts.push(...node.quasis.map(({ value }) => value.raw));
  };
  new Visitor({
    Property: addKey,
    TSPropertySignature: addKey,
    MemberExpression: ({ property }) => void keys.add(property),
    PrivateIdentifier: ({ name }) => void texts.push(name),
    Identifier: (node) => {
      if (!keys.has(node) || !PUBLIC_PROPERTIES.has(node.name)) texts.push(node.name);
    },
    CallExpression: ({ callee, arguments: args }) => {
      const name = source.slice(callee.start, callee.end);
      if (/^(test|describe|scenario)\b/.test(name)) addString(args[0]);
      if (/\blog\.(debug|info|warn|error|fatal)$/.test(name)) addString(args.at(-1));
    },
  }).visit(program);
  return texts;
}

function violationsIn(path: string, source: string): string[] {
  const texts = /\.(tsx?|js)$/.test(path)
    ? textsOfModule(path, source)
    : (source.match(/(?<=(^|\s)(#|--) ).*/g) ?? []);
  return [...new Set([...path.split("/"), ...texts])]
    .flatMap(retiredWordsIn)
    .map((text) => `${path}: ${text}`);
}

test("no file name, identifier, comment, test title or log message uses a retired word", () => {
  const paths = repositoryFiles().filter((path) =>
    /^(agent|shared|web|test|packaging)\/.*\.(tsx?|js|sh|lua|pl)$/.test(path),
  );
  expect(paths).toContain("agent/main.ts");
  expect(paths.flatMap((path) => violationsIn(path, read(path)))).toEqual([]);
});

test.each([
  ["heir-watch.ts", "", 1],
  ["a.ts", "const nextHeir = 1, HEIRS_MAX = 2;", 2],
  ["a.ts", "class A { #keeper = 1 }", 1],
  ["a.ts", "// Starts anew.", 1],
  ["a.sh", "true # Starts anew.", 1],
  ["a.ts", 'test("starts anew", () => {});', 1],
  ["a.ts", 'log.warn({}, "starting anew");', 1],
  ["a.ts", "const { wanted } = instance;", 1],
  ["a.ts", "const theirs = { wanted: instance.wanted }; // Copies `wanted`.", 0],
])("%s containing %j has %i violations", (path, source, count) => {
  expect(violationsIn(path, source)).toHaveLength(count);
});

/** Stored fields that a variable may not be named after, and the name to give it. */
const STORED_FIELDS: ReadonlyMap<string, string> = new Map([
  ["cards", "nics"],
  ["promise", "durability"],
  ["system", "image"],
  ["systems", "images"],
]);
/** Where those words have their ordinary meaning. */
const OTHER_MEANINGS = /Promise\.withResolvers|process\.cpuUsage/;

/** Returns one message for each stored field that a module destructures without renaming it. */
function variablesNamedAfterFields(path: string, source: string): string[] {
  if (OTHER_MEANINGS.test(source)) return [];
  const found: string[] = [];
  new Visitor({
    ObjectPattern: ({ properties }) => {
      for (const one of properties) {
        const name = one.type === "Property" && one.shorthand ? source.slice(one.key.start, one.key.end) : "";
        if (STORED_FIELDS.has(name)) found.push(`${path}: write \`${name}: ${STORED_FIELDS.get(name)}\``);
      }
    },
  }).visit(parseSync(path, source).program);
  return found;
}

test("no variable is named after a stored field whose concept has another name", () => {
  expect(variablesNamedAfterFields("a.ts", "const { system = 1, cards: nics } = a;")).toHaveLength(1);
  const paths = repositoryFiles().filter((path) => /^(agent|shared|web)\/.*\.tsx?$/.test(path));
  expect(paths.flatMap((path) => variablesNamedAfterFields(path, read(path)))).toEqual([]);
});

const PROSE_RULES = [...RETIRED, ...RETIRED_IN_PROSE].map(([pattern, instead]) => ({
  pattern: new RegExp(`(?<![\\w./-])(${pattern})(?![\\w/-])`, "i"),
  instead,
}));

/** Returns the strings and JSX text of a module that have more than one word, and so may be shown to users. */
function messagesOfModule(path: string, source: string): string[] {
  const texts: string[] = [];
  new Visitor({
    Literal: ({ value }) => {
      if (typeof value === "string") texts.push(value);
    },
    TemplateLiteral: ({ quasis }) => void texts.push(quasis.map(({ value }) => value.cooked).join("X")),
    JSXText: ({ value }) => void texts.push(` ${value}`),
  }).visit(parseSync(path, source.replaceAll(/ class="[\w -]*"/g, "")).program);
  return texts.filter((text) => text.includes(" "));
}

function proseViolationsIn(path: string, source: string): string[] {
  const texts = path.endsWith(".md") ? source.split("\n") : messagesOfModule(path, source);
  const isFixed = (word: string) =>
    FIXED_WORDING.some(([paths, words]) => paths.test(path) && words.test(word));
  return texts.flatMap((text) => {
    const prose = text.replaceAll(/`[^`]*`|"\w+"/g, "X");
    return PROSE_RULES.flatMap(({ pattern, instead }) => {
      const word = pattern.exec(prose)?.[0];
      return word === undefined || isFixed(word)
        ? []
        : [`${path}: "${word}" in "${text.trim()}": use ${instead}`];
    });
  });
}

test("no manual page or message uses a retired word", () => {
  const paths = repositoryFiles().filter((path) =>
    /^(agent|shared|web|packaging)\/.*\.(tsx?|js)$|^(?!test).*\.md$/.test(path),
  );
  expect(paths).toEqual(expect.arrayContaining(["README.md", "web/app.tsx"]));
  expect(paths.flatMap((path) => proseViolationsIn(path, read(path)))).toEqual([]);
});

test.each([
  ["a.md", "Nobody takes the writes.", 2],
  ["a.md", "The field `master` names the primary; a certificate authority signs it.", 0],
  ["a.ts", 'throw new Error("no room in the folder");', 2],
  ["a.ts", "const text = `the master of ${name}`, role = 'master';", 1],
  ["a.tsx", "const label = <b>Promise</b>;", 1],
])("the prose of %s containing %j has %i violations", (path, source, count) => {
  expect(proseViolationsIn(path, source)).toHaveLength(count);
});
