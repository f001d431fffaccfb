import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { changedTopics } from "#web/data/live-state.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useStore } from "#web/data/observable-store.ts";
import { duration, percent, type Tone } from "#web/data/formatting.ts";
import { notify } from "#web/data/notifications.ts";

import { Icon } from "./icon.tsx";

/** A status badge. It always has a text label, so it does not rely on colour alone. */
export function Badge({ tone, children }: { readonly tone: Tone; readonly children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function HostLink({ name }: { readonly name: string }) {
  return <a href={linkTo("hosts", name)}>{name}</a>;
}

/** A usage bar for a value from 0 to 1, coloured when nearly full unless `calm` marks that as harmless. */
export function Meter(props: {
  readonly label: string;
  readonly share: number | null;
  readonly text?: string;
  readonly calm?: true;
}) {
  const share = Math.min(1, props.share ?? 0);
  const tone = props.calm || share < 0.85 ? "" : share < 0.95 ? "warn" : "bad";
  return (
    <div class={`meter ${tone}`}>
      <span>{props.label}</span>
      <b>{props.text ?? percent(props.share)}</b>
      <div>
        <i style={{ width: percent(share) }} />
      </div>
    </div>
  );
}

export function Stat(props: {
  readonly label: string;
  readonly value: ComponentChildren;
  readonly about: ComponentChildren;
}) {
  return (
    <div class="stat">
      <span class="muted small">{props.label}</span>
      <b>{props.value}</b>
      <span class="muted small">{props.about}</span>
    </div>
  );
}

/** `isDue` marks the time at which something will happen. */
export function RelativeTime({ ms, isDue }: { readonly ms: number; readonly isDue?: true }) {
  useStore(changedTopics);
  const ago = Date.now() - ms;
  const at = new Date(ms);
  return (
    <time dateTime={at.toISOString()} title={at.toLocaleString()}>
      {Math.abs(ago) < 10_000
        ? isDue
          ? "now"
          : "just now"
        : ago > 0
          ? `${duration(ago)} ago`
          : `in ${duration(-ago)}`}
    </time>
  );
}

/** Text with a copy button. `shown` is displayed instead if the text contains a secret. */
export function CopyableText(props: {
  readonly text: string;
  readonly what: string;
  readonly shown?: string;
}) {
  const [copied, setCopied] = useState<string | null>(null);
  const copy = () =>
    navigator.clipboard.writeText(props.text).then(
      () => setCopied(props.text),
      () => notify("bad", "The browser denied access to the clipboard."),
    );
  const isCopied = copied === props.text;
  return (
    <div class="copy">
      <code>{props.shown ?? props.text}</code>
      <button
        type="button"
        class="plain"
        aria-label={`${isCopied ? "Copied" : "Copy"} ${props.what}`}
        title="Copy"
        onClick={() => void copy()}
        onBlur={() => setCopied(null)}
      >
        <Icon name={isCopied ? "good" : "copy"} />
      </button>
      <span class="unseen" role="status">
        {isCopied && "Copied"}
      </span>
    </div>
  );
}

/** Displays program output, auto-scrolling to the end unless the user has scrolled up. */
export function Output(props: {
  readonly text: ComponentChildren;
  readonly label: string;
  /** Makes screen readers announce new output. */
  readonly isLive?: true;
}) {
  const { text, label, isLive } = props;
  const box = useRef<HTMLPreElement>(null);
  const follows = useRef(true);
  useLayoutEffect(() => {
    if (follows.current) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [text]);
  return (
    <pre
      ref={box}
      class="output"
      role={isLive ? "log" : "group"}
      tabIndex={0}
      aria-label={label}
      onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) =>
        (follows.current = scrollHeight - scrollTop - clientHeight < 8)
      }
    >
      {text || "No output yet."}
    </pre>
  );
}

/** Renders the spans in backticks as code. The text is never parsed as HTML. */
export function TextWithCode({ text }: { readonly text: string }) {
  return (
    <>{text.split(/`([^`]+)`/).map((part, at) => (at % 2 === 0 ? part : <code key={at}>{part}</code>))}</>
  );
}
