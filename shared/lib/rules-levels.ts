/**
 * The first rules level of each feature that older agents lack. A released level is closed: its rows never change.
 * shared/registry/rules-level.ts explains levels, and names the version that introduced each.
 */
export const SINCE = {
  /** Member records list their engines. */
  memberEngines: 2,
  /** A member can be renamed. */
  memberRenames: 2,
  /** The registry has service clusters. */
  serviceClusters: 2,
  /** Permissions are checked when entries are applied. */
  permissionChecks: 2,
  /** Database logins are encrypted. */
  encryptedLogins: 2,

  /** The registry records a login token's parent token. */
  tokenChains: 3,
  /** Single nodes of a scaling group can be created or deleted during another action. */
  concurrentNodeActions: 3,
  /** The caller may choose the ID of a scaling group's new node. */
  chosenNodeIds: 3,
  /** A new node may have a different profile than its scaling group. */
  nodeProfiles: 3,
  /** Agents read long instance parameters from the profile. */
  longParams: 3,
  /** One log entry can hold several job plans. */
  batchPlanning: 3,
  /** Every leader can plan every kind of job order. */
  orders: 3,
  /** Jobs record a timeline. */
  jobTimelines: 3,
  /** Jobs record how long their host tasks ran. */
  taskTiming: 3,
  /** Member and cluster records have `changedAt`. */
  changeTimes: 3,
  /** The registry records who added each user and host. */
  origins: 3,
  /** The registry has an audit log. */
  audit: 3,
  /** Users can have the `operator` role. */
  operators: 3,
  /** The registry records a database's writer and its in-sync replicas. */
  announcements: 3,
  /** A replacement host inherits the declared databases until it reports its own, so it can recover lost UUIDs. */
  inheritedEngines: 3,
  /** Replica sets have uids. */
  replicaSetUids: 3,

  /** The registry holds settings. */
  settings: 4,
  /** The registry holds secrets. */
  secrets: 4,
  /** The registry holds images. */
  images: 4,
  /** The audit includes events that change no record. */
  auditEvents: 4,
  /** No agent deletes objects in the backup store that it does not know. */
  sharedBackupStore: 4,
  /** A job can have stages. */
  jobStages: 4,
  /** A job operation can have rollback steps. */
  rollbackSteps: 4,
  /** A scaling group's updates wait for health checks and can be rolled back. */
  rollouts: 4,
  /** Agents retain superseded files. */
  supersededFilesKept: 4,
  /** VMs have backups. */
  vmBackups: 4,
  /** A new VM gets the best CPU model of its host group. */
  cpuModels: 4,
  /** Every host can receive a VM with padded memory or a guest agent's channel. */
  newVmHardware: 4,
  /** Versions of the database configuration are stored as differences, and hashed record by record. */
  versionDifferences: 4,
  /** Databases have TLS, further logins, sources and RDB files. */
  databaseAccess: 4,
  /** Agents support port users, and every replica of a `safe` Redis keeps an append-only file. */
  portUsers: 4,

  /** A job can start child jobs. */
  childJobs: 5,
  /** A plan may exceed `JOB_CHARS_MAX`, and a log entry's budget counts changed records. */
  largePlans: 5,
  /** Every leader knows the order that creates instances side by side. */
  creationBatches: 5,
  /** Every host accepts a manifest's `exported_from`. */
  exportedFrom: 5,
  /** Hosts report health checks, and native scaling groups are reconciled. */
  reconciledGroups: 5,
  /** A template has more than an image, sizes, parameters and variables. */
  fullTemplates: 5,
  /** A new load balancer also runs on hosts without `balancer_listen`. */
  defaultBalancerHosts: 5,
  /** The registry reserves ports for workloads' addresses. */
  addresses: 5,
  /** A scaling group can have `https`. */
  https: 5,
  /** A workload can have `before_release`. */
  beforeRelease: 5,
  /** A container has volumes, files, or a port of its own. */
  containerFields: 5,
  /** `vcpus` may be 0 or a fraction. */
  fractionalVcpus: 5,
  /** A container image is stored as its layers. */
  imageLayers: 5,
  /** A host prepares a new image before the instance stops. */
  preparedImages: 5,
  /** Removed image versions keep their numbers. */
  removedImages: 5,
  /** Agents retain removed disks. */
  removedDisksKept: 5,
  /** Watchdogs grant failsafe leases. An older agent would promote its replica regardless of those grants. */
  failsafeDelegation: 5,
  /** The registry records ready replicas, and jobs wait for them. */
  readyReplicas: 5,
  /** Every host applies `LoginRoles`. */
  loginRoles: 5,
  /** New replicas inherit the logins of a set that keeps none of its nodes. */
  lostDatabases: 5,
  /** The registry exempts older `safe` Redis databases from the refusal of direct writes. */
  directWrites: 5,
  /** Sharding has roles and weights of replica sets, the application, and the bootstrap of buckets. */
  shardingRoles: 5,

  /** A recovery can be a rehearsal, which reaches this level at once, whatever the level of its backup. */
  rehearsal: 6,
  /** Every agent writes its incarnation's tag into backups. */
  incarnationTags: 6,
  /** A host's workloads follow a change of its address. */
  addressChanges: 6,
  /** Scaling groups have `restart` and `auto_replace`, and older ones keep their behavior when adopted. */
  groupBehavior: 6,
  /** `health` may be a map, and a standalone instance may have it. */
  healthMaps: 6,
  /** A container has `uses`, several ports, and the parts of an address as variables. */
  containerNames: 6,
  /** The ports that muster chooses for a new workload stay off other networks. */
  privatePorts: 6,
  /** A site may have more than one host name and a certificate from a secret. */
  sites: 6,
  /** Hosts retain all that a manifest or a scaling group removes, and can restore it. */
  retainedFiles: 6,
  /** Hosts delete leftovers on request. */
  leftovers: 6,
  /** Old image versions expire. */
  imageRetention: 6,
  /** Programs and containers have backups. */
  volumeBackups: 6,
  /** A database can have a backup interval of its own. */
  databaseBackupInterval: 6,
  /** Every leader knows a primary's `blockedPorts`. */
  blockedPorts: 6,
  /** The registry records a primary's `formerQuorum`. */
  formerQuorum: 6,
  /** The registry records a primary's `isRestarting`. */
  restartNotice: 6,
  /** A change of a database or of sharding publishes no other staged change. */
  databaseChanges: 6,
  /** PostgreSQL is an engine, and the registry numbers its timelines. */
  postgres: 6,
  /** Users can have the `deployer` role. */
  deployers: 6,
  /** Scaling groups have a release history, and can return to any release in it. */
  releaseHistory: 6,
  /** The registry has tasks, and a scaling group can run a single command. */
  tasks: 6,
  /** An instance has `entrypoint`, `user` and `stop_timeout_s`. */
  processFields: 6,
  /** A host can add a line to the log of a job in which it has no task. */
  jobWarnings: 6,
  /** The target of a move prepares the image first, and hosts prepare the images of programs and VMs. */
  preparedMoves: 6,
  /** The registry records that a database's single replica is a choice. */
  singleByChoice: 6,
  /** A renewal of the CA can have an overlap. */
  authorityOverlap: 6,
  /** Expired script tokens stay in the registry for a while. */
  expiredTokensKept: 6,
  /** Every host can send notifications. */
  notifications: 6,
} as const;
