import { describe, expect, test } from "vitest";

import { dumpFormatOf, isFromPostgres } from "#shared/databases/engines/postgres/transfer/dump-format.ts";
import { localeStatedBy } from "#shared/databases/engines/postgres/transfer/script-locales.ts";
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
  const review = new ScriptReview(
    { major: 17, role: "shop", database: "shop", options: ["work_mem"] },
    false,
  );
  const texts = scan(script).flatMap((part) => ("line" in part ? (review.read(part)?.text ?? []) : []));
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
    "ALTER DATABASE old SET synchronous_commit TO 'off';",
    "ALTER DATABASE old SET default_transaction_read_only TO 'on';",
    "ALTER DATABASE old SET work_mem TO '1GB';",
    "ALTER DATABASE old CONNECTION LIMIT = 1;",
    "ALTER ROLE other IN DATABASE old SET search_path TO 'x';",
    "\\set ON_ERROR_STOP on\n\\c postgres\n\\c shop\n",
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
    [
      'GRANT SELECT (old, b) ON TABLE old TO old, "Old" GRANTED BY x;',
      'GRANT SELECT (old, b) ON TABLE old TO "shop", "Old"   ;',
    ],
    [
      "REVOKE GRANT OPTION FOR ALL ON t FROM postgres, PUBLIC;",
      'REVOKE GRANT OPTION FOR ALL ON t FROM "shop", PUBLIC;',
    ],
    ['GRANT TEMP ON DATABASE "to" TO "muster:read";', 'GRANT TEMP ON DATABASE "shop" TO "muster:read";'],
    [
      "ALTER DEFAULT PRIVILEGES FOR ROLE old GRANT ALL ON TABLES TO b;",
      'ALTER DEFAULT PRIVILEGES FOR ROLE "shop" GRANT ALL ON TABLES TO b;',
    ],
    [
      "CREATE POLICY old ON t TO b, OLD USING (a SIMILAR TO old);",
      'CREATE POLICY old ON t TO b, "shop" USING (a SIMILAR TO old);',
    ],
    ["CREATE USER MAPPING FOR old SERVER old;", 'CREATE USER MAPPING FOR "shop" SERVER old;'],
    [
      'ALTER ROLE old IN DATABASE "a b" SET "TimeZone" TO \'CET\';',
      'ALTER DATABASE "shop" SET "TimeZone" TO \'CET\';',
    ],
    [
      "CREATE COLLATION c (provider = libc, locale = 'de_DE.utf8');",
      "CREATE COLLATION c (provider = icu, locale = 'de-DE-u-ka-shifted-kv-symbol');",
    ],
  ])("%j is fitted to the new owner and database", (text, expected) =>
    expect(admitted(`ALTER TABLE t OWNER TO old; ALTER TABLE u OWNER TO b; ${text}`)).toEqual([expected]),
  );

  test.each([
    ["SELECT 1;\n\\! true\n", "line 2 has the psql command \\!"],
    [`${HEADER}\\connect a\nCREATE TABLE t ();\n\\connect b\n`, "line 6 has the psql command \\connect"],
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

test.each([
  ["ENCODING = 'UTF8' LOCALE_PROVIDER = libc LOCALE = 'en_US.utf8'", "en_US.UTF-8"],
  ["LC_COLLATE = 'de_DE.ISO-8859-1' LC_CTYPE = 'C'", "de_DE.UTF-8"],
  ["LOCALE = 'C'", "C"],
  ["LC_COLLATE = 'C' LC_CTYPE = 'en_US.UTF-8'", "C.UTF-8"],
  ["LOCALE_PROVIDER = icu LOCALE = 'C.UTF-8' ICU_LOCALE = 'sv_SE'", "sv-SE"],
  ["LOCALE_PROVIDER = icu LOCALE = 'C.UTF-8' ICU_LOCALE = 'en-US-u-ka-shifted-kv-symbol'", "en_US.UTF-8"],
  ["LOCALE_PROVIDER = builtin LOCALE = 'en_US.UTF-8' BUILTIN_LOCALE = 'PG_UNICODE_FAST'", "C.UTF-8"],
  ["LOCALE_PROVIDER = icu ICU_LOCALE = 'en' ICU_RULES = '&a < z'", null],
  ["LOCALE = 'English_United States.1252'", null],
  ["LOCALE = 'sr_RS.UTF-8@latin'", null],
  ["OWNER someone", undefined],
])("a database with %s gets the locale %s", (options, locale) =>
  expect(localeStatedBy(`CREATE DATABASE locale WITH ${options};`)?.locale).toBe(locale),
);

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
