import { hash } from "node:crypto";

import type { Document } from "./document-builder.ts";
import { type Json } from "./schema-converter.ts";
import { isRecord } from "#shared/lib/json.ts";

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

/** Renders an API's HTML documentation. `names` lists all APIs, for links to their pages under `directory`. */
export function renderPage(
  document: Document,
  { name, names, directory }: { name: string; names: readonly string[]; directory: string },
): string {
  const { info, tags, paths, components } = document;
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ path, method, operation })),
  );
  const chapters = tags.map((tag) => {
    const own = operations.filter(({ operation }) => listOf(operation["tags"])[0] === tag.name);
    const rendered = own.map(({ method, path, operation }) =>
      renderOperation(document, method, path, operation),
    );
    return `${heading(tag.name)}${renderMarkdown(tag.description)}${rendered.join("")}`;
  });
  const logins = entriesOf(components["securitySchemes"]).map(([, login]) => {
    const header = login["name"] ?? `Authorization: ${login["scheme"] === "basic" ? "Basic" : "Bearer"}`;
    return `<li><code>${escapeHtml(header)}</code> ${inline(login["description"])}</li>`;
  });
  const headers = entriesOf(components["headers"]).map(
    ([header, { description }]) => `<li><code>${escapeHtml(header)}</code> ${inline(description)}</li>`,
  );
  const types = entriesOf(components["schemas"]).map(
    ([type, schema]) => `<h3 id="type-${escapeHtml(type)}">${escapeHtml(type)}</h3>${renderSchema(schema)}`,
  );
  const titles = ["Authentication", ...tags.map((tag) => tag.name), "Response headers", "Types"];
  return `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width,initial-scale=1">
<title>${escapeHtml(info.title)}</title><style>${STYLE}</style></head><body>
<nav aria-label="APIs">${names.map((one) => (one === name ? `<b>${one}</b>` : link(`${directory}/${one}`, one))).join("")}</nav>
<main><h1>${escapeHtml(info.title)}</h1>
<p>muster ${escapeHtml(info.version)} · ${link(`${directory}/${name}.json`, "OpenAPI 3.1 document")}</p>${renderMarkdown(info.description)}
<nav aria-label="Chapters">${titles.map((title) => link(`#${anchorOf(title)}`, title)).join("")}</nav>
${heading("Authentication")}${fields(logins)}${chapters.join("\n")}
${heading("Response headers")}${fields(headers)}${heading("Types")}${types.join("\n")}</main></body></html>
`;
}

function renderOperation(document: Document, method: string, path: string, operation: Json): string {
  const parameters = listOf(operation["parameters"]).map((given) => {
    const { name, in: location, required, description, schema } = resolveRef(document, given);
    const marks = `${escapeHtml(location)}${required === true ? ", required" : ""}`;
    return `<li><code>${escapeHtml(name)}</code> <small>${marks}</small> ${renderSchema(schema)} ${inline(description)}</li>`;
  });
  const responses = entriesOf(operation["responses"]).map(([status, given]) => {
    const { description, content, headers } = resolveRef(document, given);
    const own = entriesOf(headers).flatMap(([name, header]) =>
      "$ref" in header ? [] : [` Header <code>${escapeHtml(name)}</code>: ${inline(header["description"])}`],
    );
    return `<li><code>${status}</code> ${inline(description)}${own.join("")} ${renderContent(content)}</li>`;
  });
  const body = operation["requestBody"];
  return [
    `<details id="${escapeHtml(operation["operationId"])}"><summary><b>${method.toUpperCase()}</b>`,
    `<code>${escapeHtml(path)}</code> ${inline(operation["summary"])}</summary>${renderMarkdown(operation["description"])}`,
    isRecord(body)
      ? `<h4>Body${body["required"] === true ? "" : " (optional)"}</h4><div>${renderContent(body["content"])}</div>`
      : "",
    parameters.length > 0 ? `<h4>Parameters</h4>${fields(parameters)}` : "",
    `<h4>Responses</h4>${fields(responses)}</details>\n`,
  ].join("");
}

function renderContent(content: unknown): string {
  return entriesOf(content)
    .map(([media, { schema }]) => (media === "application/json" ? renderSchema(schema) : `<i>${media}</i>`))
    .join(" ");
}

function renderSchema(schema: unknown): string {
  if (!isRecord(schema)) return "";
  const below: string[] = [];
  const type = renderType(schema, below);
  const bounds = BOUNDS.filter((key) => key in schema).map((key) => `${key} ${JSON.stringify(schema[key])}`);
  const bounded = bounds.length === 0 ? "" : ` <small>(${escapeHtml(bounds.join(", "))})</small>`;
  return `<i>${type}</i>${bounded} ${inline(schema["description"])}${below.join("or")}`;
}

/** Renders a type on one line and appends the field lists of nested objects to `below`. */
function renderType(schema: unknown, below: string[]): string {
  if (!isRecord(schema)) return "anything";
  const { $ref, type, items, prefixItems, properties, additionalProperties: values, required } = schema;
  const all = (list: unknown, between: string): string =>
    listOf(list)
      .map((one) => renderType(one, below))
      .join(between);
  if (typeof $ref === "string") return link(`#type-${nameIn($ref)}`, nameIn($ref));
  if ("const" in schema || "enum" in schema)
    return listOf(schema["enum"] ?? [schema["const"]])
      .map((value) => `<code>${escapeHtml(JSON.stringify(value))}</code>`)
      .join(" | ");
  if ("anyOf" in schema) return all(schema["anyOf"], " | ");
  if ("allOf" in schema) return all(schema["allOf"], " and ");
  if (prefixItems !== undefined) return `[${all(prefixItems, ", ")}]`;
  if (type === "array")
    return `list of ${isRecord(items) && "anyOf" in items ? `(${renderType(items, below)})` : renderType(items, below)}`;
  if (isRecord(values) && properties === undefined) return `map to ${renderType(values, below)}`;
  const own = entriesOf(properties).map(([name, field]) => {
    const mark = listOf(required).includes(name) ? "" : " <small>optional</small>";
    return `<li><code>${escapeHtml(name)}</code>${mark} ${renderSchema(field)}</li>`;
  });
  if (own.length > 0) below.push(fields(own));
  return type === undefined ? "anything" : [type].flat().map(escapeHtml).join(" | ");
}

function resolveRef({ components }: Document, given: unknown): Json {
  if (!isRecord(given)) return {};
  if (typeof given["$ref"] !== "string") return given;
  const [, , kind = "", name = ""] = given["$ref"].split("/");
  return components[kind]?.[name] ?? {};
}

const nameIn = (reference: string): string => reference.slice(reference.lastIndexOf("/") + 1);
const anchorOf = (title: string): string => title.toLowerCase().replaceAll(/\W+/g, "-");
const heading = (title: string): string => `<h2 id="${anchorOf(title)}">${escapeHtml(title)}</h2>`;
const link = (to: string, text: string): string => `<a href="${escapeHtml(to)}">${escapeHtml(text)}</a>`;
const fields = (items: readonly string[]): string => `<ul class="fields">${items.join("")}</ul>`;
const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);
const entriesOf = (value: unknown): [string, Json][] => Object.entries((value ?? {}) as Record<string, Json>);

function renderMarkdown(text: unknown): string {
  const blocks = typeof text === "string" ? text.split("\n\n") : [];
  const listed = (block: string): string => block.replaceAll(/^- (.*)$/gm, "<li>$1</li>");
  return blocks
    .map((block) =>
      block.startsWith("- ") ? `<ul>${listed(inline(block))}</ul>` : `<p>${inline(block)}</p>`,
    )
    .join("");
}

function inline(text: unknown): string {
  return escapeHtml(text).replaceAll(/`([^`]+)`/g, "<code>$1</code>");
}

function escapeHtml(text: unknown): string {
  return typeof text === "string" ? text.replaceAll(/[&<>"]/g, (sign) => `&#${sign.charCodeAt(0)};`) : "";
}
