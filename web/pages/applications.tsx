import { nativeRequest } from "#shared/contract/native-request.ts";
import { shownGroupStatus } from "#shared/contract/status-words.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { capitalize } from "#web/data/formatting.ts";
import { CreateScalingGroupButton } from "#web/components/create-workload-buttons.tsx";
import { Empty, Loaded, Page } from "#web/components/page-layout.tsx";
import { StatusBadge } from "#web/components/status-badge.tsx";
import { TaskList, useTasks } from "#web/components/task-list.tsx";
import { imageChoicesOf, useImages } from "#web/components/workload-fields.tsx";

import { sizeText } from "./scaling-group.tsx";

export function Applications() {
  const groups = useWatched(nativeRequest("GET /elastic-clusters"));
  const tasks = useTasks();
  const images = useImages();
  return (
    <Page
      title="Applications"
      about="Scaling groups keep an application running. Tasks run a command on a schedule or on request."
      actions={
        <Loaded read={images}>{(all) => <CreateScalingGroupButton images={imageChoicesOf(all)} />}</Loaded>
      }
    >
      <Loaded read={groups}>
        {({ elastic_clusters: all }) =>
          all.length === 0 ? (
            <Empty icon="application" title="No scaling groups yet">
              Describe your application in a manifest and run <code>muster apply</code>, or create a scaling
              group here.
            </Empty>
          ) : (
            <section class="zone">
              <header>
                <h2>Scaling groups</h2>
              </header>
              <div class="tiles">
                {all.map((one) => {
                  const { word, reason } = shownGroupStatus(one);
                  return (
                    <a key={one.id} class="tile" href={linkTo("applications", one.id)}>
                      <div class="row">
                        <h3 class="grow">{one.name}</h3>
                        <StatusBadge word={word} />
                      </div>
                      <p class="muted small under">{sizeText(one)}</p>
                      {reason && <p class="muted small">{capitalize(reason)}</p>}
                    </a>
                  );
                })}
              </div>
            </section>
          )
        }
      </Loaded>
      <Loaded read={tasks}>{(all) => <TaskList tasks={all.tasks} />}</Loaded>
    </Page>
  );
}
