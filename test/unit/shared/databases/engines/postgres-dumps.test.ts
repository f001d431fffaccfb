import { describe, expect, test } from "vitest";

import { dumpFormatOf, isFromPostgres } from "#shared/databases/engines/postgres/transfer/dump-format.ts";
import { ScriptReview } from "#shared/databases/engines/postgres/transfer/script-review.ts";
import { ScriptScanner } from "#shared/databases/engines/postgres/transfer/script-scanner.ts";
import {
  parseServerUrl,
  sourceConnectionOf,
  trustsHostCas,
} from "#shared/databases/engines/postgres/transfer/source-url.ts";

const HEADER = "--\n-- PostgreSQL database dump\n--\n";
const TRAILER = "\n-- PostgreSQL database dump complete\n";

function scan(script: string, size = script.length) {
  const scanner = new ScriptScanner();
  const pieces = Array.from({ length: Math.ceil(script.length / size) }, (_, at) =>
    script.slice(at * size, (at + 1) * size),
  );
  return [...pieces.flatMap((piece) => scanner.push(piece)), ...scanner.end()];
}

/** Returns the statements that an import into PostgreSQL 17 runs. */
function admitted(script: string): string[] {
  const review = new ScriptReview(17, false);
  const texts = scan(script).flatMap((part) => ("line" in part && review.admits(part) ? [part.text] : []));
  review.end();
  return texts;
}

describe("splitting", () => {
  test.each([
    "SELECT 'a;\n\\! b', 'it''s;';",
    String.raw`SELECT E'\';', E'a''\';', '\';`,
    'CREATE TABLE "a;""b" (price$a$ int);',
    "CREATE FUNCTION f() AS $x$ a; $$ b;\nGRANT c; $X$; $x$;",
    "SELECT /* a; /* b; */\n c; */ 1 -- d;\n;",
    "CREATE RULE r AS ON UPDATE TO t DO (NOTIFY a; NOTIFY b);",
    "CREATE FUNCTION g() BEGIN ATOMIC\n SELECT 1;\n SELECT CASE WHEN a THEN 1 END;\nEND;",
    "CREATE FUNCTION h(begin int) RETURN CASE WHEN begin > 0 THEN 1 END;",
  ])("%j is one statement, however it arrives", (statement) => {
    for (const size of [1, 2, 3, 7, 1000])
      expect(
        admitted(statement).concat(
          scan(`${statement} SELECT 2;`, size).map((part) => ("text" in part ? part.text : "")),
        ),
      ).toEqual([statement, statement, "SELECT 2;"]);
  });

  test("rows end only at a line of their end marker, however they arrive", () => {
    const rows = "a\\.\n\\\\.\n\nGRANT x;'\nlong row that ends like the marker \\.\n";
    const script = `COPY t FROM stdin;\n${rows}\\.\nCOPY u FROM stdin;\n\\.\nSELECT 1;`;
    for (let size = 1; size <= script.length; size += 1) {
      const parts = scan(script, size);
      expect(parts.flatMap((part) => (part.type === "rows" ? [part.text] : [])).join("")).toBe(rows);
      expect(parts.flatMap((part) => ("line" in part ? [part.line] : []))).toEqual([1, 8, 10]);
    }
  });

  test("a statement has a bounded size, and a row has none", () => {
    const long = "x".repeat(65 * 2 ** 20);
    expect(() => new ScriptScanner().push(`SELECT '${long}`)).toThrow("over 64 MiB");
    expect(new ScriptScanner().push(`COPY t FROM stdin;\n${long}`)).toHaveLength(2);
  });
});

describe("review", () => {
  test.each([
    'ALTER TABLE t OWNER TO "some; one";',
    "GRANT ALL ON t TO bob;",
    "REVOKE ALL ON SCHEMA public FROM PUBLIC;",
    "ALTER DEFAULT PRIVILEGES FOR ROLE a GRANT SELECT ON TABLES TO b;",
    "SET SESSION AUTHORIZATION 'alice';",
    "SET transaction_timeout = 0;",
    "COMMIT;",
    "COMMENT ON EXTENSION vector IS 'x';",
    "ALTER TABLE ONLY public.t DROP CONSTRAINT t_pkey;",
    "\\restrict key\n\\connect shop\n\\connect shop\n",
  ])("%j is dropped", (text) =>
    expect(admitted(`${HEADER}${text}\nSELECT 1;${TRAILER}`)).toEqual(["SELECT 1;"]),
  );

  test.each(["ALTER TABLE t ALTER a SET DEFAULT ' OWNER TO x';", "DROP TABLE t;"])("%j is kept", (text) =>
    expect(admitted(`${HEADER}CREATE TABLE t();\n${text}${TRAILER}`)).toContain(text),
  );

  test.each([
    ["SELECT 1;\n\\! true\n", "line 2 has the psql command \\!"],
    [`${HEADER}\\connect a\n\\connect b\n`, "line 5 has the psql command \\connect"],
    ["SELECT 1; ROLLBACK;", "ends the transaction"],
    ["-- Dumped from database version 18.6\n", "--engine-version 18"],
    [`${HEADER}SELECT 1;`, "lacks the last line"],
    ["SELECT 'a;", "the statement in line 1 has no end"],
    ["COPY t FROM stdin;\n1\n", "ends within a table's rows"],
    ["-- nothing\n", "no SQL statements"],
  ])("%j is refused", (script, reason) => expect(() => admitted(script)).toThrow(reason));
});

test.each([
  ["-- PostgreSQL database cluster dump\n", "utf8", "pg_dumpall"],
  ["\uFEFFPGDMP", "utf16le", "saved as text"],
  [HEADER, "utf16le", "without a byte-order mark"],
  [HEADER.replaceAll("\n", "\r"), "utf8", "carriage return"],
] as const)("the file %j in %s is recognized, and refused", (text, encoding, reason) => {
  expect(isFromPostgres(Buffer.from(text, encoding))).toBe(true);
  expect(dumpFormatOf(Buffer.from(text, encoding))).toMatchObject({
    reason: expect.stringContaining(reason),
  });
});

test("an RDB file that holds a dump's text is still Redis's", () => {
  expect(isFromPostgres(Buffer.from(`REDIS0010${HEADER}`))).toBe(false);
});

describe("a server's URL", () => {
  test("becomes a connection string with quoted names and no password", () => {
    const server = parseServerUrl("postgres://a%40b:secret@db.example/x'%20host=y?sslmode=verify-full");
    const text = sourceConnectionOf(server, { address: "192.0.2.7", authorities: "ca.pem" });
    expect(text).toContain(
      String.raw`sslmode='verify-full' sslrootcert='ca.pem' host='db.example' hostaddr='192.0.2.7' port='5432' user='a@b' dbname='x\' host=y'`,
    );
    expect(text).not.toContain("secret");
  });

  test("trusts public CAs only if the server's name is checked", () => {
    const trusts = (mode: string) => trustsHostCas(parseServerUrl(`postgres://a@db.example?sslmode=${mode}`));
    expect(["verify-full", "verify-ca"].map(trusts)).toEqual([true, false]);
  });

  test.each([
    "u:secret@h/d?host=other",
    "u:secret@h/d?sslmode=yes",
    "u:secret@a,b/d",
    "u:secret#1@h/d",
    "/secret",
  ])("%s is refused without being quoted", (rest) =>
    expect(() => parseServerUrl(`postgresql://${rest}`)).toThrow(/^(?!.*secret).*from/),
  );
});
