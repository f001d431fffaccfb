import { expect, test } from "vitest";

import type { Notice } from "#shared/notifications/ledger.ts";
import { alertsOf, formatOf, slackMessage } from "#shared/notifications/messages.ts";

const notice = (more: Partial<Notice>): Notice => ({
  kind: "host_down",
  subject: "two",
  severity: "critical",
  summary: "Host two is down",
  sinceMs: 0,
  endedMs: null,
  recurrences: 0,
  sentTo: null,
  changedMs: 0,
  ...more,
});

test("a chat message counts the issues, and lists beginnings before ends", () => {
  const ended = notice({ summary: "Host one is down", endedMs: 240_000 });
  expect(slackMessage("shop", [ended, notice({})]).text.split("\n")).toEqual([
    "Cluster `shop`: 1 issue began, and 1 issue ended.",
    "```",
    "CRITICAL: Host two is down",
    "ENDED after 4 min: Host one is down",
    "```",
    "Run `muster status` for the remedies.",
  ]);
});

test("users' text mentions no user, and cannot leave its code formatting", () => {
  const text = "```\n<!channel> <@U1> @everyone <https://example.com|click> \u001B[31m`";
  const notices = [notice({ summary: text, subject: text })];
  const message = slackMessage(text, notices).text;
  expect(message.match(/`+/g)).toEqual(["`", "`", "```", "```", "`", "`"]);
  expect(message.split("\n")).toHaveLength(5);
  const [{ labels, annotations } = expect.unreachable()] = alertsOf(text, notices, 0);
  for (const sent of [message, ...Object.values({ ...labels, ...annotations })])
    expect(sent.replaceAll("\n", "")).not.toMatch(/[<>@\p{Cc}]/u);
});

test("the longest message fits Discord, and accounts for every issue", () => {
  const notices = Array.from({ length: 2000 }, (_, at) =>
    notice({ kind: `${at % 50}`, summary: "x".repeat(250) }),
  );
  const { text } = slackMessage("c".repeat(300), notices);
  expect(text.length).toBeLessThanOrEqual(2000);
  const omitted = [...text.matchAll(/and (\d+) more/g)].reduce((sum, [, count]) => sum + Number(count), 0);
  expect(omitted + text.split("CRITICAL").length - 1).toBe(2000);
});

test("Alertmanager is recognized by its path, also behind a prefix", () => {
  const paths = ["/api/v2/alerts", "/alertmanager/api/v2/alerts/", "/api/webhooks/1/x/slack"];
  expect(paths.map(formatOf)).toEqual(["alertmanager", "alertmanager", "slack"]);
});
