import type { ComponentChildren } from "preact";
import { useEffect, useErrorBoundary, useRef } from "preact/hooks";

import type { LiveSnapshot } from "#shared/contract/dashboard.ts";

import { detectAppStage, logOut, appStage } from "./data/api-client.ts";
import { followLive, disconnectedSince, liveSnapshot } from "./data/live-state.ts";
import { linkTo, currentRoute } from "./data/hash-route.ts";
import { useStore } from "./data/observable-store.ts";
import { capitalize, summarizeHealth } from "./data/formatting.ts";
import { dismiss, notices } from "./data/notifications.ts";
import logo from "./icon.svg";
import { AddHosts } from "./pages/add-hosts.tsx";
import { Applications } from "./pages/applications.tsx";
import { Audit } from "./pages/audit.tsx";
import { Backups } from "./pages/backups.tsx";
import { Configuration } from "./pages/database-config-versions.tsx";
import { Database } from "./pages/database.tsx";
import { Databases } from "./pages/databases.tsx";
import { ScalingGroup } from "./pages/scaling-group.tsx";
import { FirstRun } from "./pages/first-run.tsx";
import { Host } from "./pages/host.tsx";
import { Instance } from "./pages/instance.tsx";
import { Instances } from "./pages/instances.tsx";
import { Job, Jobs } from "./pages/jobs.tsx";
import { DeployerNotice, PreLoginLayout, Login } from "./pages/login.tsx";
import { Overview } from "./pages/overview.tsx";
import { Services } from "./pages/services.tsx";
import { Settings } from "./pages/settings.tsx";
import { Task } from "./pages/task.tsx";
import { Users } from "./pages/users.tsx";
import { Volumes } from "./pages/volumes.tsx";
import { Page } from "./components/page-layout.tsx";
import { Icon, type IconName } from "./components/icon.tsx";

interface Section {
  readonly name: string;
  readonly icon: IconName;
  /** Whether the navigation lists the section. Its pages open regardless. */
  readonly isListed?: (snapshot: LiveSnapshot) => boolean;
  /** A dashboard section's pages by first route segment, main page first. Each receives the second segment. */
  readonly pages: Readonly<Record<string, (name: string) => ComponentChildren>>;
}

const SECTIONS: readonly Section[] = [
  {
    name: "Overview",
    icon: "overview",
    pages: { "": () => <Overview />, hosts: (name) => <Host name={name} />, "add-hosts": () => <AddHosts /> },
  },
  {
    name: "Applications",
    icon: "application",
    pages: {
      applications: (id) => (id ? <ScalingGroup id={id} /> : <Applications />),
      tasks: (name) => <Task name={name} />,
      // Earlier releases link to a scaling group like this.
      elastic: (id) => <ScalingGroup id={id} />,
    },
  },
  {
    name: "Databases",
    icon: "database",
    pages: { databases: (name) => (name ? <Database name={name} /> : <Databases />) },
  },
  {
    name: "Instances",
    icon: "instance",
    pages: { instances: (name) => (name ? <Instance called={name} /> : <Instances />) },
  },
  { name: "Volumes", icon: "volume", pages: { volumes: () => <Volumes /> } },
  { name: "Services", icon: "service", pages: { services: () => <Services /> } },
  {
    name: "Topology",
    icon: "topology",
    isListed: (snapshot) => snapshot.has_topology,
    pages: { configuration: () => <Configuration /> },
  },
  { name: "Jobs", icon: "job", pages: { jobs: (id) => (id ? <Job id={id} /> : <Jobs />) } },
  { name: "Backups", icon: "backup", pages: { backups: () => <Backups /> } },
  { name: "Settings", icon: "configuration", pages: { settings: () => <Settings /> } },
  { name: "Users", icon: "user", pages: { users: () => <Users /> } },
  { name: "Audit", icon: "audit", pages: { audit: () => <Audit /> } },
];

export function App() {
  const stage = useStore(appStage);
  useEffect(() => void detectAppStage(), []);
  if (stage === "asking") return null;
  if (stage === "unreachable") return <Unreachable />;
  if (stage === "first-run") return <FirstRun />;
  if (stage === "deployer") return <DeployerNotice />;
  return stage === "login" ? <Login /> : <Dashboard />;
}

function Unreachable() {
  return (
    <PreLoginLayout
      title="The agent is unavailable"
      about="The agent may be starting, or its certificate may have changed."
    >
      <button type="button" class="primary" onClick={() => location.reload()}>
        Try again
      </button>
    </PreLoginLayout>
  );
}

function Dashboard() {
  const snapshot = useStore(liveSnapshot);
  const lost = useStore(disconnectedSince);
  const segments = useStore(currentRoute);
  const main = useRef<HTMLElement>(null);
  useEffect(followLive, []);
  useEffect(() => {
    main.current?.focus({ preventScroll: true });
    // On narrow screens the navigation bar scrolls, so bring the current item into view.
    document.querySelector("[aria-current=page]")?.scrollIntoView({ block: "nearest", inline: "center" });
    scrollTo(0, 0);
  }, [segments]);
  if (snapshot === null) return lost === null ? null : <Unreachable />;
  const [first = "", second = ""] = segments;
  const section = SECTIONS.find(({ pages }) => Object.hasOwn(pages, first));
  const issueCount = snapshot.issues.length + snapshot.more;
  const health = summarizeHealth(snapshot);
  return (
    <div class="shell">
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <header class="side">
        <a class="brand" href={linkTo()}>
          <img src={logo} alt="" />
          <span>
            <b>{snapshot.cluster}</b>
            <span class="muted small">via {snapshot.host}</span>
          </span>
        </a>
        <nav aria-label="Pages">
          {SECTIONS.filter((one) => one === section || (one.isListed?.(snapshot) ?? true)).map((one) => (
            <a
              key={one.name}
              href={linkTo(Object.keys(one.pages)[0] ?? "")}
              aria-current={one === section && "page"}
            >
              <Icon name={one.icon} />
              {one.name}
              {one === SECTIONS[0] && issueCount > 0 && (
                <span class={`tally ${health.tone}`}>
                  {issueCount}
                  <span class="unseen">{issueCount === 1 ? " issue" : " issues"}</span>
                </span>
              )}
            </a>
          ))}
        </nav>
        <div class="who">
          <span class="grow">
            <b>{snapshot.user.name}</b>
            <span class="muted small">{capitalize(snapshot.user.role)}</span>
          </span>
          <button type="button" class="plain" onClick={() => void logOut()}>
            Log out
          </button>
        </div>
        <span class="unseen" role="status">
          {health.title}
        </span>
      </header>
      <main ref={main} tabIndex={-1} aria-labelledby="title" class={lost === null ? "" : "stale"}>
        {lost !== null && (
          <p class="note bad" role="alert">
            {snapshot.host} has not responded since {new Date(lost).toLocaleTimeString()}, so this page is out
            of date. The page reconnects automatically. If the host has a new certificate, reload the page.
            You can also open the dashboard on any other host.
          </p>
        )}
        <PageErrorBoundary key={segments.join("/")}>
          {section?.pages[first]?.(second) ?? <Page title="Page not found" under={["Overview", ""]} />}
        </PageErrorBoundary>
      </main>
      <Notices />
    </div>
  );
}

/** Catches a page's rendering errors, so that the other pages stay reachable. */
function PageErrorBoundary({ children }: { readonly children: ComponentChildren }) {
  const [error] = useErrorBoundary((caught) => reportError(caught)) as [unknown, unknown];
  return error === undefined ? (
    children
  ) : (
    <Page title="This page cannot be shown" about="This is a bug in muster." />
  );
}

function Notices() {
  return (
    <div class="notices" role="log" aria-label="Notifications">
      {useStore(notices).map(({ id, tone, text }) => (
        <div key={id} class={`notice ${tone}`}>
          <span class="grow">{text}</span>
          <button type="button" class="plain" aria-label="Dismiss" onClick={() => dismiss(id)}>
            <Icon name="close" />
          </button>
        </div>
      ))}
    </div>
  );
}
