import { nativeRequest } from "#shared/contract/native-request.ts";
import { instanceStatusWord, shownGroupStatus } from "#shared/contract/status-words.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { bytes, count } from "#web/data/formatting.ts";
import { CreateInstanceButton, CreateScalingGroupButton } from "#web/components/create-workload-buttons.tsx";
import { Images } from "#web/components/image-list.tsx";
import { imageChoicesOf, imageLabel, useImages } from "#web/components/workload-fields.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { HostLink, Meter } from "#web/components/small-display-components.tsx";
import { StatusBadge } from "#web/components/status-badge.tsx";

import { sizeText } from "./scaling-group.tsx";

export function Instances() {
  const query = useWatched(nativeRequest("GET /instances"));
  const clusters = useWatched(nativeRequest("GET /elastic-clusters")).value?.elastic_clusters ?? [];
  const images = useImages().value;
  const choices = imageChoicesOf(images);
  return (
    <Page
      title="Instances"
      about="Programs, containers and VMs that the cluster runs, individually or in scaling groups."
      actions={
        <>
          <CreateScalingGroupButton images={choices} />
          <CreateInstanceButton images={choices} />
        </>
      }
    >
      {clusters.length > 0 && (
        <section class="zone">
          <header>
            <h2>Scaling groups</h2>
          </header>
          <div class="tiles">
            {clusters.map((one) => (
              <a key={one.id} class="tile" href={linkTo("elastic", one.id)}>
                <div class="row">
                  <h3 class="grow">{one.name}</h3>
                  <StatusBadge word={shownGroupStatus(one).word} />
                </div>
                <p class="muted small">{sizeText(one)}</p>
                {one.max !== null && one.max > 0 && (
                  <Meter calm label="Share of maximum size" share={one.instance_count / one.max} />
                )}
              </a>
            ))}
          </div>
        </section>
      )}
      <Loaded read={query}>
        {({ instances: all }) =>
          all.length === 0 ? (
            <Empty icon="instance" title="No instances yet">
              An instance runs an image. A scaling group runs an application as several identical instances.
            </Empty>
          ) : (
            <Card
              title="All instances"
              aside={`${all.filter((one) => instanceStatusWord(one) === "running").length} of ${all.length} running`}
            >
              <ul class="list">
                {all.map(({ name, image, host, vcpus, memory_mb, scaling_group: group, ...rest }) => (
                  <Item
                    key={name}
                    title={
                      <>
                        <a href={linkTo("instances", name)}>{name}</a>
                        {group && <span class="chip quiet">in {group}</span>}
                      </>
                    }
                    about={
                      <>
                        {imageLabel(image)} · {count(vcpus, "vCPU")}, {bytes(memory_mb * 2 ** 20)}
                        {host && (
                          <>
                            {" "}
                            · on <HostLink name={host} />
                          </>
                        )}
                      </>
                    }
                  >
                    <StatusBadge word={instanceStatusWord(rest)} />
                  </Item>
                ))}
              </ul>
            </Card>
          )
        }
      </Loaded>
      {images && <Images {...images} />}
    </Page>
  );
}
