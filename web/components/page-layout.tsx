import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";

import { linkTo } from "#web/data/hash-route.ts";
import type { QueryResult } from "#web/data/query-hooks.ts";
import { capitalize } from "#web/data/formatting.ts";

import { Icon, type IconName } from "./icon.tsx";

interface WithChildren {
  readonly children?: ComponentChildren;
}

export function Page(
  props: WithChildren & {
    readonly title: string;
    /** The parent page's name and route, for the breadcrumb. */
    readonly under?: readonly [string, string];
    readonly badge?: ComponentChildren;
    readonly about?: ComponentChildren;
    readonly actions?: ComponentChildren;
  },
) {
  const { title, under, badge, about, actions, children } = props;
  useEffect(() => void (document.title = `${title} · muster`), [title]);
  return (
    <>
      <header class="page-head">
        <div>
          {under && (
            <a class="crumb" href={linkTo(under[1])}>
              {under[0]}
            </a>
          )}
          <div class="row">
            <h1 id="title">{title}</h1>
            {badge}
          </div>
          {about && <p class="muted">{about}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {children}
    </>
  );
}

export function Card(props: WithChildren & { readonly title: string; readonly aside?: ComponentChildren }) {
  return (
    <section class="card">
      <header>
        <h2>{props.title}</h2>
        <div class="row muted small">{props.aside}</div>
      </header>
      {props.children}
    </section>
  );
}

export function Empty(props: WithChildren & { readonly icon: IconName; readonly title: string }) {
  const { icon, title, children } = props;
  return (
    <div class="empty">
      <Icon name={icon} />
      <h2>{title}</h2>
      <p class="muted">{children}</p>
    </div>
  );
}

export function Loaded<T>(props: {
  readonly read: QueryResult<T>;
  readonly children: (value: T) => ComponentChildren;
}) {
  const { value, error } = props.read;
  if (value === null && error === null) return <div class="waiting" aria-busy="true" />;
  return (
    <>
      {error !== null && <p class="note warn">{capitalize(error)}</p>}
      {value !== null && props.children(value)}
    </>
  );
}

export function Item(
  props: WithChildren & { readonly title: ComponentChildren; readonly about?: ComponentChildren },
) {
  return (
    <li>
      <div class="grow">
        <div class="row strong">{props.title}</div>
        {props.about && <div class="muted small">{props.about}</div>}
      </div>
      <div class="row">{props.children}</div>
    </li>
  );
}

export function DefinitionList({ of }: { readonly of: Readonly<Record<string, ComponentChildren>> }) {
  return (
    <dl class="facts">
      {Object.entries(of).map(
        ([name, value]) =>
          value && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}
