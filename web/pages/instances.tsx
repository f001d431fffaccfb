import { nativeRequest } from "#shared/contract/native-request.ts";
import { instanceStatusWord } from "#shared/contract/status-words.ts";
import { linkTo } from "#web/data/hash-route.ts";
import { useWatched } from "#web/data/query-hooks.ts";
import { bytes, count } from "#web/data/formatting.ts";
import { CreateInstanceButton } from "#web/components/create-workload-buttons.tsx";
import { Images } from "#web/components/image-list.tsx";
import { imageChoicesOf, imageLabel, useImages } from "#web/components/workload-fields.tsx";
import { Card, Empty, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { HostLink } from "#web/components/small-display-components.tsx";
import { StatusBadge } from "#web/components/status-badge.tsx";

export function Instances() {
  const query = useWatched(nativeRequest("GET /instances"));
  const images = useImages().value;
  return (
    <Page
      title="Instances"
      about="Programs, containers and VMs that the cluster runs, individually or in scaling groups."
      actions={<CreateInstanceButton images={imageChoicesOf(images)} />}
    >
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
