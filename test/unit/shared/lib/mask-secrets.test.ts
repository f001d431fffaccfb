import { expect, test } from "vitest";

import {
  MASK,
  maskedArguments,
  maskedText,
  restoreMaskedSecrets,
  withoutSecrets,
} from "#shared/lib/mask-secrets.ts";

test.each([
  { "tls-key-file-pass": "hunter2" },
  { "TLS-client-key-file-pass": "hunter2" },
  { requirepass: "hunter2", masterauth: "hunter2" },
  { listen: [{ params: { ssl_password: "hunter2" } }] },
  { replication: ["ann:hunter2@db:3301"], cache: "redis://:hunter2@db" },
  { ssh_key: "PuTTY-User-Key-File-3: hunter2" },
])("%j is masked, and survives being written back", (stored) => {
  const shown = withoutSecrets(stored);
  expect(JSON.stringify(shown)).not.toContain("hunter2");
  expect(restoreMaskedSecrets({ ...shown, more: 1 }, stored)).toEqual({ ...stored, more: 1 });
});

test("other values are shown, and a secret can be changed", () => {
  const plain = {
    maxmemory: 1,
    ssh_key: "ssh-rsa AAAA ann@desk",
    image: "nginx:1@sha256:ab",
    requirepass: "",
  };
  expect(withoutSecrets(plain)).toEqual(plain);
  expect(restoreMaskedSecrets({ token: "new" }, { token: "old" })).toEqual({ token: "new" });
});

// In these tables, «» encloses what is masked.
const plain = (text: string): string => text.replaceAll(/[«»]/g, "");
const masked = (text: string): string => text.replaceAll(/«.*?»/g, MASK);

test.each([
  "postgres://shop:«a/b+c=»@db/shop",
  "postgres://shop@server:«p@ss#1?x:y»@db:5432/shop?ssl=true",
  "redis://:«a/b»@one:6379,redis://:«c/d»@two:6379",
  "app:«a/b»@tcp(db:3306)/shop",
  "jdbc:«oracle:thin:scott/tiger»@db:1521:shop",
  "https://«0123abcd»@sentry.example/1",
  "jdbc:postgresql://db/shop?user=shop&password=«a#b;c»&ssl=true",
  "https://store.example/a?sv=1&sig=«abc%3D»&key=«k»",
  "jdbc:sqlserver://db:1433;user=sa;password=«{a;b}}c}»;encrypt=true",
  "Server=db; User Id=sa; Password=«two words»;Timeout=5",
  "Password=«two words»;Server=db",
  "AccountName=shop;AccountKey=«ab/c==»;Suffix=example",
  String.raw`host=db password = «'it\'s a secret'» dbname=shop`,
  "password=«a;b» host=db",
  "cache:6379,password=«abc»",
  "-Xmx1g -Dspring.datasource.password=«abc» -jar app.jar",
  'cd /app && PGPASSWORD=«"a b"» psql && app --api-key «-abc» --port 80',
  "mysqldump -uroot -p«a/b» shop",
  "redis-cli -h db -a «abc» ping",
  "curl -u «ann:abc» example.com",
  '{"user": "ann", "password": «"a, b"», "port": 1}',
  "user: ann\npassword: «a b»\nport: 1",
  "Authorization: «Bearer abc»",
  // These have no secret.
  "postgres://shop@db:5432/shop?sslmode=require",
  "docker://registry:5000/app:1@sha256:ab",
  "app --password-file /run/secrets/a --no-password db --token ${TOKEN} -p 80 -a all --private --verbose",
  "http://token-service:8080/password/reset",
  "the password is not set",
])("the credentials in the text %s are masked", (text) => {
  expect(maskedText(plain(text))).toBe(masked(text));
});

test.each([
  ["app", "--password", "«two words»", "--port", "80"],
  ["app", "--password=«two words»", "-db-pass", "«-x»"],
  ["redis-server", "--requirepass", "«abc»", "--masterauth", "$PASSWORD"],
  ["/usr/bin/mysql", "-p«a b»", "shop"],
  ["redis-cli", "-a", "«abc»", "-p", "6379"],
  ["sh", "-c", "app --token «abc» && true"],
  ["app", "-p", "80", "--token-file", "/a", "--private", "--verbose"],
])("the credentials in the command %s %s %s are masked", (...command) => {
  expect(maskedArguments(command.map(plain))).toEqual(command.map(masked));
});

// With quadratic time, each of these would exceed the test's timeout.
test.each([
  ":",
  "a:",
  "://",
  "a",
  " ",
  "-",
  "token ",
  "token=",
  "token='",
  ";a",
  '\\"',
  "@sha1",
  "?key",
  "{}",
])("masking copes with a long run of %j", (part) => {
  const run = part.repeat(120_000 / part.length);
  for (const text of [`token${run}@`, `token=${run}`]) expect(maskedText(text)).toBeTypeOf("string");
});

test("a value that 0.5.0 has masked only in part is still recognized when it is written back", () => {
  const stored = { args: ["--token", "abc", "redis://:abc@db"], url: "postgres://a:b@db?password=c" };
  const former = {
    args: ["--token", "abc", `redis://:${MASK}@db`],
    url: `postgres://a:${MASK}@db?password=c`,
  };
  expect(restoreMaskedSecrets(former, stored)).toEqual(stored);
  const moved = { url: `postgres://a:${MASK}@other?password=c` };
  expect(restoreMaskedSecrets(moved, stored)).toEqual(moved);
});
