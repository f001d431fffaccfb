import { hash } from "node:crypto";

import type { Document } from "./document.ts";
import { isJson, type Json } from "./schemas.ts";

// Renders OpenAPI documents as self-contained HTML without scripts.

const STYLE = `
:root{color-scheme:light dark;--line:#8884;--soft:#8881;--link:light-dark(#0b57b0,#8ab8ff)}
body{font:15px/1.5 system-ui,sans-serif;max-width:64rem;margin:0 auto;padding:1rem 1.25rem 4rem}
a{color:var(--link)}nav{display:flex;flex-wrap:wrap;gap:.25rem 1rem;margin:.75rem 0}
h2{margin:2rem 0 0}h3,h4{margin:1rem 0 .25rem}p{margin:.5rem 0}
code{font:.9em ui-monospace,monospace;overflow-wrap:anywhere}
details{border-top:1px solid var(--line)}details[open]{padding-bottom:1rem}
summary{cursor:pointer;padding:.4rem 0}summary b{display:inline-block;width:4.2rem;font-size:.8em}
summary code{margin-right:.75rem;font-weight:600}details>:not(summary){margin-left:1rem}
ul.fields{list-style:none;margin:.2rem 0;padding-left:1rem;border-left:2px solid var(--line)}
details>ul.fields{margin-left:1rem}ul.fields>li>code:first-child{font-weight:600}i,small{opacity:.75}i{font-style:normal}:target{background:var(--soft)}
`;

/** A Content-Security-Policy that allows only the inline style sheet, by hash. */
export const PAGE_POLICY = `default-src 'none'; style-src 'sha256-${hash("sha256", STYLE, "base64")}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'`;

const BOUNDS = ["minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems", "pattern", "default"];

/** `names` lists all APIs, for links to their pages under `directory`. */
export function pageOf(
  document: Document,
  { name, names, folder }: { name: string; names: readonly string[]; folder: string },
): string {
  const { info, tags, paths, components } = document;
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ path, method, operation })),
  );
  const chapters = tags.map((tag) => {
    const own = operations.filter(({ operation }) => listOf(operation["tags"])[0] === tag.name);
    const told = own.map(({ method, path, operation }) => operationOf(document, method, path, operation));
    return `${heading(tag.name)}${prose(tag.description)}${told.join("")}`;
  });
  const logins = entriesOf(components["securitySchemes"]).map(([, login]) => {
    const header = login["name"] ?? `Authorization: ${login["scheme"] === "basic" ? "Basic" : "Bearer"}`;
    return `<li><code>${escaped(header)}</code> ${inline(login["description"])}</li>`;
  });
  const headers = entriesOf(components["headers"]).map(
    ([header, { description }]) => `<li><code>${escaped(header)}</code> ${inline(description)}</li>`,
  );
  const types = entriesOf(components["schemas"]).map(
    ([type, schema]) => `<h3 id="type-${escaped(type)}">${escaped(type)}</h3>${schemaOf(schema)}`,
  );
  const titles = ["Logins", ...tags.map((tag) => tag.name), "Headers of answers", "Types"];
  return `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width,initial-scale=1">
<title>${escaped(info.title)}</title><style>${STYLE}</style></head><body>
<nav aria-label="APIs">${names.map((one) => (one === name ? `<b>${one}</b>` : link(`${folder}/${one}`, one))).join("")}</nav>
<main><h1>${escaped(info.title)}</h1>
<p>muster ${escaped(info.version)} · ${link(`${folder}/${name}.json`, "OpenAPI 3.1 document")}</p>${prose(info.description)}
<nav aria-label="Chapters">${titles.map((title) => link(`#${anchorOf(title)}`, title)).join("")}</nav>
${heading("Logins")}${fields(logins)}${chapters.join("\n")}
${heading("Headers of answers")}${fields(headers)}${heading("Types")}${types.join("\n")}</main></body></html>
`;
}

function operationOf(document: Document, method: string, path: string, operation: Json): string {
  const parameters = listOf(operation["parameters"]).map((given) => {
    const { name, in: place, required, description, schema } = resolved(document, given);
    const marks = `${escaped(place)}${required === true ? ", required" : ""}`;
    return `<li><code>${escaped(name)}</code> <small>${marks}</small> ${schemaOf(schema)} ${inline(description)}</li>`;
  });
  const answers = entriesOf(operation["responses"]).map(([status, given]) => {
    const { description, content, headers } = resolved(document, given);
    const own = entriesOf(headers).flatMap(([name, header]) =>
      "$ref" in header ? [] : [` Header <code>${escaped(name)}</code>: ${inline(header["description"])}`],
    );
    return `<li><code>${status}</code> ${inline(description)}${own.join("")} ${contentOf(content)}</li>`;
  });
  const body = operation["requestBody"];
  return [
    `<details id="${escaped(operation["operationId"])}"><summary><b>${method.toUpperCase()}</b>`,
    `<code>${escaped(path)}</code> ${inline(operation["summary"])}</summary>${prose(operation["description"])}`,
    isJson(body)
      ? `<h4>Body${body["required"] === true ? "" : " (optional)"}</h4><div>${contentOf(body["content"])}</div>`
      : "",
    parameters.length > 0 ? `<h4>Parameters</h4>${fields(parameters)}` : "",
    `<h4>Answers</h4>${fields(answers)}</details>\n`,
  ].join("");
}

function contentOf(content: unknown): string {
  return entriesOf(content)
    .map(([media, { schema }]) => (media === "application/json" ? schemaOf(schema) : `<i>${media}</i>`))
    .join(" ");
}

/** Renders a schema's type and description, followed by its fields. */
function schemaOf(schema: unknown): string {
  if (!isJson(schema)) return "";
  const below: string[] = [];
  const type = typeOf(schema, below);
  const bounds = BOUNDS.filter((key) => key in schema).map((key) => `${key} ${JSON.stringify(schema[key])}`);
  const bounded = bounds.length === 0 ? "" : ` <small>(${escaped(bounds.join(", "))})</small>`;
  return `<i>${type}</i>${bounded} ${inline(schema["description"])}${below.join("or")}`;
}

/** Renders a type on one line and appends the field lists of nested objects to `below`. */
function typeOf(schema: unknown, below: string[]): string {
  if (!isJson(schema)) return "anything";
  const { $ref, type, items, prefixItems, properties, additionalProperties: values, required } = schema;
  const all = (list: unknown, between: string): string =>
    listOf(list)
      .map((one) => typeOf(one, below))
      .join(between);
  if (typeof $ref === "string") return link(`#type-${nameIn($ref)}`, nameIn($ref));
  if ("const" in schema || "enum" in schema)
    return listOf(schema["enum"] ?? [schema["const"]])
      .map((value) => `<code>${escaped(JSON.stringify(value))}</code>`)
      .join(" | ");
  if ("anyOf" in schema) return all(schema["anyOf"], " | ");
  if ("allOf" in schema) return all(schema["allOf"], " and ");
  if (prefixItems !== undefined) return `[${all(prefixItems, ", ")}]`;
  if (type === "array")
    return `list of ${isJson(items) && "anyOf" in items ? `(${typeOf(items, below)})` : typeOf(items, below)}`;
  if (isJson(values) && properties === undefined) return `map to ${typeOf(values, below)}`;
  const own = entriesOf(properties).map(([name, field]) => {
    const mark = listOf(required).includes(name) ? "" : " <small>optional</small>";
    return `<li><code>${escaped(name)}</code>${mark} ${schemaOf(field)}</li>`;
  });
  if (own.length > 0) below.push(fields(own));
  return type === undefined ? "anything" : [type].flat().map(escaped).join(" | ");
}

function resolved({ components }: Document, given: unknown): Json {
  if (!isJson(given)) return {};
  if (typeof given["$ref"] !== "string") return given;
  const [, , kind = "", name = ""] = given["$ref"].split("/");
  return components[kind]?.[name] ?? {};
}

const nameIn = (reference: string): string => reference.slice(reference.lastIndexOf("/") + 1);
const anchorOf = (title: string): string => title.toLowerCase().replaceAll(/\W+/g, "-");
const heading = (title: string): string => `<h2 id="${anchorOf(title)}">${escaped(title)}</h2>`;
const link = (to: string, text: string): string => `<a href="${escaped(to)}">${escaped(text)}</a>`;
const fields = (items: readonly string[]): string => `<ul class="fields">${items.join("")}</ul>`;
const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);
const entriesOf = (value: unknown): [string, Json][] => Object.entries((value ?? {}) as Record<string, Json>);

/** Renders Markdown paragraphs and lists. */
function prose(text: unknown): string {
  const blocks = typeof text === "string" ? text.split("\n\n") : [];
  const listed = (block: string): string => block.replaceAll(/^- (.*)$/gm, "<li>$1</li>");
  return blocks
    .map((block) =>
      block.startsWith("- ") ? `<ul>${listed(inline(block))}</ul>` : `<p>${inline(block)}</p>`,
    )
    .join("");
}

function inline(text: unknown): string {
  return escaped(text).replaceAll(/`([^`]+)`/g, "<code>$1</code>");
}

function escaped(text: unknown): string {
  return typeof text === "string" ? text.replaceAll(/[&<>"]/g, (sign) => `&#${sign.charCodeAt(0)};`) : "";
}
