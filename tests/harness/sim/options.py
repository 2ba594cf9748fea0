"""The options of a run, which are derived from its seed before it starts.

Each seed sets the fault frequency and enables only some kinds of faults, because the most disruptive kind would
otherwise mask the others.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

SMALL, FULL = "small", "full"

KINDS = (
    "crash-coordinator",
    "crash-at-commit",
    "stop-coordinator",
    "pause-coordinator",
    "crash-agent",
    "crash-at-journal",
    "pause-agent",
    "cut",
    "isolate",
    "store-down",
    "bad-weather",
    "slow-way",
    "lag",
    "break-watch",
    "compact",
    "lose-lease",
    "jump-clock",
    "end-task",
    "slow-disk",
    "transfer",
)

KINDS_WITH_VOLUMES = ("cut-power",)
"""Additional faults for runs with volumes and secrets, which exercise task restarts."""

OUTAGES = (
    "power-cut",
    "partition",
    "freeze-agent",
    "freeze-runtime",
    "lag-then-partition",
    "site-power-cut",
    "none",
    "shutdown",
    "short-terms",
    "disk-errors",
    "disk-hang",
    "docker-down",
)
VOLUME_COMMANDS = (
    "move",
    "cancel-move",
    "drain",
    "release",
    "revert",
    "add-volume",
    "protect",
    "unprotect",
    "fail-over",
)

RELEASE_COMMANDS = ("exec", "one-off", "manual-run", "retry", "replace", "rollback", "rollback-with-data")
LARGE_VOLUME = "media"
DATABASE_VOLUME = "rows"

ACTS = ("join", "leave", "remove", "die", "replace", "wipe", "power-off")
TRUST_ACTS = ("revoke", "long-off", "crowd", "rotate")


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """Options for etcd membership changes. `founders` bootstrap the cluster, and `acts` are performed in order.

    `dead_after_s`, `min_quorum` and `lag_max` are the autopilot settings of the same names.
    """

    founders: int = 3
    acts: tuple[str, ...] = ("join", "join")
    act_pause_s: float = 3.0
    dead_after_s: float = 6.0
    min_quorum: int = 3
    lag_max: int = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificates:
    """Identities and certificates that are good for `lifetime_s`; `acts` are what is done about them.

    Clocks are wrong by no more than a certificate is dated back.
    """

    lifetime_s: int = 16
    acts: tuple[str, ...] = ()
    act_pause_s: float = 4.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollouts:
    """Options for template changes with every strategy, including broken templates and concurrent rollout commands.

    `deadline_s` is the progress deadline. `broken` is the fraction of templates whose tasks exit immediately. `orders`
    is the weight of the commands in `of_orders` relative to other operations. `takes_s` extends the run. `pause_s` is
    the minimum delay between operations, because a rollout cannot fail if it is constantly superseded.
    """

    deadline_s: int = 3
    broken: float = 0.3
    orders: int = 4
    of_orders: tuple[str, ...] = ("PAUSE", "RESUME", "PROMOTE", "UNDO")
    takes_s: float = 15.0
    pause_s: float = 1.5


@dataclass(frozen=True, slots=True, kw_only=True)
class Placing:
    """Workloads want much of nodes and of each other, have priorities, and users taint nodes."""

    preemption: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Standbys:
    """Options for a protected database. Its host suffers `outage` while users run `commands` at random."""

    outage: str
    commands: tuple[str, ...] = ()
    automatic: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePoints:
    """Options for a Compose project whose releases migrate its data.

    `migrator` is "startup" for the application itself, "step" for its pre-deploy step, or "job". `volumes` are those of
    the application, and `database` is the database's node, or "" for none. `worker` is "released" if it has the
    application's image, "unchanged" if it has its own, or "". During each release, users may run one of `commands`.
    Each step of a point or rollback starts a fault with the probability `step_fault_share`.
    """

    migrator: str = "startup"
    volumes: tuple[str, ...] = ("files",)
    database: str = ""
    worker: str = ""
    publishes_port: bool = False
    protected: tuple[str, ...] = ()
    commands: tuple[str, ...] = ()
    step_fault_share: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of one run.

    `safety_s` is the virtual time with faults. `fault_pause_s` and `operation_pause_s` are mean intervals. With
    `forgetful`, coordinators do not receive the revisions that agents have seen and claim old terms, so the agents must
    protect themselves. `drift` is the maximum deviation of a host's clock rate. With `old_etcd`, the store drops
    deletions at the compacted revision. With `prompt_expiry`, leases expire exactly on time instead of at the next
    sweep.

    `membership`, `certificates`, `rollouts` and `placing` are None if the run does not test that feature.
    `rebalance_after_s` is the setting of the same name; above 0, workloads also request spreading. With `volumes`,
    workloads have persistent volumes and secrets. With `schedules`, all workloads have a schedule instead of replicas.
    `standbys` selects the scenario for protected volumes, and `restore_points` the one for failed releases.
    """

    seed: int
    size: str = SMALL
    coordinators: int = 3
    agents: int = 3
    workloads: int = 2
    safety_s: float = 12.0
    fault_pause_s: float = 1.0
    operation_pause_s: float = 1.0
    kinds: tuple[str, ...] = KINDS
    forgetful: bool = False
    drift: float = 0.01
    lost_after_s: int = 1
    node_timeout_s: float = 4.0
    lease_ttl_s: int = 4
    old_etcd: bool = False
    prompt_expiry: bool = False
    membership: Membership | None = None
    certificates: Certificates | None = None
    rollouts: Rollouts | None = None
    placing: Placing | None = None
    rebalance_after_s: int = 0
    volumes: bool = False
    schedules: bool = False
    standbys: Standbys | None = None
    restore_points: RestorePoints | None = None

    @property
    def moving(self) -> bool:
        """Whether people move persistent volumes to other nodes: where there are any, in every second run."""
        return self.volumes and self.seed % 2 == 0

    @property
    def networked(self) -> bool:
        """Whether workloads have ports: in every fourth run, and where volumes move."""
        return self.moving if self.volumes else self.seed % 4 == 3 and not (self.schedules or self.standbys)


ROLLOUTS_SHARE = 0.1
PLACING_SHARE = 0.15
REBALANCING_SHARE = 0.1
REBALANCING_TAKES_S = 10.0
MEMBERSHIP_SHARE = 0.06
CERTIFICATES_SHARE = 0.03
DRIFT_WITH_CERTIFICATES = 0.003


def draw_options(
    seed: int,
    *,
    size: str = SMALL,
    coordinators: int = 0,
    members: bool = False,
    certificates: bool = False,
    rollouts: bool = False,
    placing: bool = False,
    rebalancing: bool = False,
    volumes: bool = False,
) -> Options:
    """Return the options for a seed. If `coordinators` is 0, the number of coordinators is also random.

    Membership changes, certificates, rollouts, demanding placement (only without rollouts) and rebalancing are drawn
    from separate random sources, so that they do not affect seeds that do not use them. `members`, `certificates`,
    `rollouts`, `placing` and `rebalancing` override the random choice. A run with a fixed number of coordinators has
    membership changes and certificates only on request. Persistent volumes and secrets require `volumes`.
    """
    drawn = draw_faults(seed, size=size, coordinators=coordinators)
    random = Random(f"members-and-trust-{seed}")
    members |= random.random() < MEMBERSHIP_SHARE and not coordinators
    certificates |= random.random() < CERTIFICATES_SHARE and not coordinators
    rollouts |= Random(f"rollouts-{seed}").random() < ROLLOUTS_SHARE and not coordinators
    built = build_options(
        drawn, draw_membership(seed) if members else None, draw_certificates(seed) if certificates else None
    )
    rebalancing |= Random(f"moves-{seed}").random() < REBALANCING_SHARE and not coordinators
    if rebalancing:
        built = with_rebalancing(built, 1)
    if rollouts:
        return with_rollouts(built, draw_rollouts(seed))
    if volumes:
        return replace(built, volumes=True, kinds=(*built.kinds, *KINDS_WITH_VOLUMES))
    placing |= Random(f"placing-{seed}").random() < PLACING_SHARE
    return replace(built, placing=draw_placing(seed)) if placing else built


def draw_schedules(seed: int, *, size: str = SMALL, coordinators: int = 0) -> Options:
    """Return the options of a run with schedules. Leader crashes and partitions are enabled in every such run."""
    drawn = draw_faults(seed, size=size, coordinators=coordinators)
    return replace(drawn, schedules=True, kinds=(*drawn.kinds, "crash-coordinator", "isolate"))


def draw_standbys(seed: int, *, size: str = SMALL, coordinators: int = 0) -> Options:
    """Return the options of a run with protected volumes. Clock rates differ by at most 1%, which fences require."""
    drawn, random = draw_faults(seed, size=size, coordinators=coordinators), Random(f"standbys-{seed}")
    automatic = random.random() < 0.85
    outage = OUTAGES[seed % len(OUTAGES)]
    commands = tuple(command for command in VOLUME_COMMANDS if random.random() < 0.3)
    if outage == "none":
        commands += ("move", "drain", "revert")
    return replace(
        drawn,
        standbys=Standbys(outage=outage, commands=commands, automatic=automatic),
        # Heartbeats between coordinators are a large part of the cost of a run.
        coordinators=drawn.coordinators
        if coordinators or size == FULL or seed // len(OUTAGES) % 2 == 0 or outage == "short-terms"
        else 1,
        agents=drawn.agents + 1 if size == FULL else random.choice((2, 3, 3)),
        fault_pause_s=random.choice((2.0, 5.0, 15.0)),
        operation_pause_s=random.choice((1.0, 3.0, 6.0)),
        drift=min(drawn.drift, 0.0049),
        forgetful=False,
    )


def draw_restore_points(seed: int, *, size: str = SMALL, coordinators: int = 0) -> Options:
    """Return the options of a run with restore points. Every third seed has three servers, and the others have one."""
    drawn, random = draw_faults(seed, size=size), Random(f"restore-points-{seed}")
    servers = coordinators or (3 if seed % 3 == 0 else 1)
    database = random.choice(("", "n1", f"n{servers}"))
    volumes: tuple[str, ...] = ("files",) if not database or random.random() < 0.85 else ()
    volumes += (LARGE_VOLUME,) if random.random() < 0.25 else ()
    protectable = (DATABASE_VOLUME, *volumes[:1]) if database else volumes[:1]
    project = RestorePoints(
        migrator=random.choice(
            ("step", "step", "step", "job", "startup") if database else ("startup", "startup", "step")
        ),
        volumes=volumes,
        database=database,
        worker=random.choices(("", "released", "unchanged"), (8, 1, 1))[0],
        publishes_port=random.random() < 0.1,
        protected=protectable[: random.randint(0, 2)] if servers > 1 else (),
        commands=tuple(command for command in RELEASE_COMMANDS if random.random() < 0.25),
        step_fault_share=random.choice((0.1, 0.3, 0.6)),
    )
    return replace(
        drawn,
        restore_points=project,
        coordinators=servers,
        agents=servers,
        kinds=(*drawn.kinds, "cut-power", "break-storage"),
        fault_pause_s=random.choice((5.0, 15.0, 60.0)),
        forgetful=False,
    )


def with_rollouts(options: Options, rollouts: Rollouts) -> Options:
    """Return options with rollouts, and with as much time as these take."""
    return replace(
        options,
        rollouts=rollouts,
        safety_s=options.safety_s + rollouts.takes_s,
        operation_pause_s=max(options.operation_pause_s, rollouts.pause_s),
    )


def with_rebalancing(options: Options, after_s: int) -> Options:
    """Return options under which tasks are moved after so long a calm, and with as much time as that takes."""
    return replace(options, rebalance_after_s=after_s, safety_s=options.safety_s + REBALANCING_TAKES_S)


def draw_rollouts(seed: int) -> Rollouts:
    """Return how templates change in a seed."""
    random = Random(f"rollouts-of-{seed}")
    return Rollouts(deadline_s=random.choice((3, 5)), broken=random.choice((0.2, 0.5)), orders=random.choice((2, 6)))


def build_options(drawn: Options, membership: Membership | None, certificates: Certificates | None) -> Options:
    """Return options with members and certificates, and with as much time as these take."""
    if membership is None and certificates is None:
        return drawn
    takes_s = 0.0
    if membership is not None:
        takes_s = len(membership.acts) * (membership.act_pause_s + 5.0)
    if certificates is not None:
        takes_s = max(takes_s, 1.5 * certificates.lifetime_s)
    return replace(
        drawn,
        coordinators=membership.founders if membership else drawn.coordinators,
        safety_s=drawn.safety_s + takes_s,
        drift=min(drawn.drift, DRIFT_WITH_CERTIFICATES) if certificates else drawn.drift,
        membership=membership,
        certificates=certificates,
    )


def draw_placing(seed: int) -> Placing:
    """Return how the workloads of a seed are placed."""
    return Placing(preemption=Random(f"preemption-{seed}").random() < 0.5)


def draw_membership(seed: int) -> Membership:
    """Return what happens to the members in a seed."""
    random = Random(f"membership-{seed}")
    founders = random.choice((1, 3, 3, 5))
    acts = tuple(random.choice(ACTS) for _ in range(random.randint(1, 3)))
    if founders == 1:
        acts = ("join", "join", *acts[:1])
    return Membership(
        founders=founders,
        acts=acts,
        act_pause_s=random.choice((1.0, 3.0)),
        dead_after_s=random.choice((5.0, 8.0)),
        min_quorum=random.choice((1, 3, 3, 5)),
    )


def draw_certificates(seed: int) -> Certificates:
    """Return what happens to certificates in a seed."""
    random = Random(f"certificates-{seed}")
    acts = tuple(act for act in TRUST_ACTS if random.random() < 0.4)
    return Certificates(
        lifetime_s=random.choice((14, 20)),
        acts=tuple(random.sample(acts, len(acts))),
        act_pause_s=random.choice((1.0, 4.0)),
    )


def draw_faults(seed: int, *, size: str = SMALL, coordinators: int = 0) -> Options:
    """Return the options of a seed for a cluster whose members stay and who has no certificates."""
    random = Random(f"options-{seed}")
    full = size == FULL
    kinds = tuple(kind for kind in KINDS if random.random() < 0.4) or (random.choice(KINDS),)
    drawn = random.choice((3, 3, 3, 5)) if full else 3
    return Options(
        seed=seed,
        size=size,
        coordinators=coordinators or drawn,
        agents=random.randint(2, 4) if full else random.randint(2, 3),
        workloads=random.randint(1, 3) if full else random.randint(1, 2),
        safety_s=random.uniform(15, 30) if full else random.uniform(6, 12),
        fault_pause_s=random.choice((0.4, 0.8, 1.5, 3.0)),
        operation_pause_s=random.choice((0.3, 0.8, 2.0)),
        kinds=kinds,
        forgetful=random.random() < 0.1,
        drift=random.choice((0.0, 0.01, 0.05)),
        lost_after_s=random.choice((0, 1, 3)),
        node_timeout_s=random.choice((3.0, 4.0)),
        lease_ttl_s=random.choice((4, 4, 8)),
        old_etcd=random.random() < 0.3,
        prompt_expiry=random.random() < 0.5,
    )
