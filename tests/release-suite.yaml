# The tests that must pass on a release candidate's own product code (docs/development/releasing.md).
# Each entry is the beginning of a test's name, below this folder. Together, they may take two and a half hours.

# The guarantees of docs/design/guarantees.md.
Durable:
- faults/test_replicas.py::test_fault[power-loss-of-3]
- faults/test_replicas.py::test_fault[kill-all-of-3]
- faults/test_changing_hosts.py::test_an_unnamed_cluster_moves_and_an_old_copy_loses_no_write
Linearizable, ExactlyOnce, ReadYourWrites, Ordered, Unique, Atomic, Reliable, Convergent:
- faults/test_replicas.py::test_fault[mixed-of-
Resumable, Bookmarkable:
- integration/process/test_concurrency.py::test_watches_resume_on_another_replica
- unit/raftstore/state/test_feed.py::test_an_idle_subscription_gets_periodic_bookmarks
Fenced:
- faults/test_replicas.py::test_store_guarantees_hold_if_a_leader_partition_outlasts_the_quorum_timeout
Audited:
- integration/process/test_audit_trail.py
- e2e/bench/peers/test_lasting_history.py
- unit/chaos/sim/schedules/test_directed.py::test_the_production_build_passes_every_scripted_fault_schedule[trail_after_snapshot]
- integration/raftstore/simulated/test_simulation.py::test_invariants_hold_under_random_faults
IncrementalEqualsFull:
- unit/xds/incremental/test_incremental.py
VersionEquality, NoPhantomDelete:
- integration/process/test_proxies.py
MakeBeforeBreak:
- unit/xds/test_random_streams.py
NackIsolation:
- integration/xds/test_envoy.py::test_a_rejected_listener_leaves_the_others_alone
OutlivesControlPlanes:
- faults/test_outages.py::test_scenario[all-control-planes-die]
RestartsWithoutControlPlanes:
- e2e/runners/test_outage.py::test_proxies_restart_without_a_control_plane[raftmesh]
ProxiesLeave:
- integration/process/test_presence.py
Open connections:
- applications/test_applications.py::test_scenario[outbounds-changes.every-kind]
- applications/test_applications.py::test_scenario[outbounds-changes.denial]
- applications/test_applications.py::test_scenario[outbounds-changes.next-request]
- applications/test_applications.py::test_scenario[outbounds-changes.control-plane-changes]
- faults/test_open_connections.py::test_a_denial_closes_only_the_denied_connections
Destinations on demand:
- e2e/policies/test_on_demand.py
EventsOnce, EventsInOrder, EventsComplete, ZonesConvergent:
- unit/chaos/zones/test_simulation.py::test_a_random_schedule_keeps_all_guarantees
OwnIdentityOnly, ZoneContained, NoKeyWithoutRight, OwnRightsOnly, FailsClosed, ClientCostsAreBounded:
- faults/test_hostile_peers.py::test_attack[
NamespaceContained:
- kubernetes/test_hostile_tenants.py::test_generated_attempts_are_contained
Credentials:
- e2e/howto/test_revocations.py::test_revocations_end_everything_and_outlast_a_restore
BindingHolds:
- integration/policies/test_users.py::test_other_policies_cannot_admit_a_client_that_a_mandatory_permission_denies
NoUnaskedUndo:
- integration/process/test_guards.py::test_a_stranger_undoes_nothing_and_a_denial_is_not_undone_unasked
CredentialsForEditors:
- integration/cp/api/test_credentials.py::test_no_route_shows_a_reader_the_credentials_that_envoy_has
OwnMeshOnly:
- integration/cp/auth/test_hidden_meshes.py::test_no_api_route_leaks_a_mesh_that_the_user_may_not_read
NoIdleDenial:
- unit/cp/write/test_unenforced_denials.py::test_only_the_strict_profile_refuses_a_policy_that_is_not_enforced
RevokedIsRefused:
- integration/identity/test_revoked_instances.py::test_a_revoked_instance_is_refused_and_its_service_goes_on
RefusalsAreVisible:
- integration/cp/enrollment/test_join_tokens.py::test_rejections_are_recorded_only_for_authentic_tokens
ExpiryIsAnnounced:
- unit/observe/diagnosis/test_expirations.py::test_proxy_token_expiry_warning_depends_on_time_left
DeniedCallsEnd:
- integration/proxyless/test_combinations.py::test_an_in_flight_grpc_call_that_becomes_denied_fails
StepsWaitForTheirOwn:
- integration/identity/test_rejections.py::test_ca_rotation_completes_although_envoy_rejects_a_cluster
UnreachableIsNotDead:
- faults/test_outages.py::test_scenario[most-servers-become-unreachable]
- faults/test_outages.py::test_scenario[machines-die]
TenantsAreApart:
- faults/test_outages.py::test_scenario[blocking-resource]
VersionsAgree:
- faults/test_outages.py::test_scenario[rolling-upgrade-and-back]
- faults/test_outages.py::test_scenario[older-build-after-an-upgrade]
UpgradesFailNoRequest:
- faults/test_outages.py::test_scenario[runner-upgrade-and-outage]
- faults/test_outages.py::test_scenario[gateway-and-zone-proxy-upgrades]
- faults/test_open_connections.py::test_an_old_envoy_of_the_previous_release_keeps_connections
NeverBackwards:
- faults/test_outages.py::test_scenario[restore-before-a-denial]
- faults/test_outages.py::test_scenario[all-disks-are-reverted]
- faults/test_outages.py::test_scenario[global-is-restored]
StepsAreAcknowledged:
- faults/test_outages.py::test_scenario[rotation-outlives-command-and-leader]
ClocksDoNoHarm:
- faults/test_outages.py::test_scenario[wrong-clock]
NamingIsUnnoticed:
- faults/test_outages.py::test_scenario[zone-is-named]
CredentialsAreKept:
- fault_matrix/test_fault_matrix.py::test_faults[disk-is-lost+disk-is-full]
- fault_matrix/test_fault_matrix.py::test_faults[four-weeks-pass+five-weeks-pass
BadInstancesAreAvoided:
- faults/test_outages.py::test_scenario[instances-respond-with-errors]
- faults/test_outages.py::test_scenario[instance-responds-with-404]
- faults/test_outages.py::test_scenario[bad-instance-behind-an-ingress]

# The README, and the pages of docs/start.
README.md:
- e2e/howto/test_cluster.py::test_the_blocks_of_the_readme_form_a_cluster_and_use_any_replica
- e2e/howto/test_compose_test.py::test_the_block_of_the_readme_ends_in_a_report
- e2e/howto/test_federation.py::test_the_block_of_the_readme_ends_in_a_call
cluster.md:
- e2e/howto/test_cluster.py::test_the_page_works_and_clients_of_the_first_replica_trust_all
compose.md:
- e2e/howto/test_compose.py::test_calls_reach_both_instances_through_the_mesh
- e2e/howto/test_compose.py::test_a_timeout_mends_a_call_that_hangs
compose-test.md:
- e2e/howto/test_compose_test.py::test_all_weaknesses_are_found
first-call.md:
- e2e/howto/test_first_call.py::test_quickstart_steps_succeed
installation.md:
- e2e/howto/test_installation.py
kuma-zones.md:
- e2e/howto/test_kuma_zones_recipe.py::test_migration_loses_no_resource_or_request
running-application.md:
- applications/test_running_application.py::test_an_application_joins_and_leaves_without_a_failed_request
services.md, The upgrade from the previous release:
- e2e/howto/test_journey.py::test_with_an_upgrade_from_the_newest_release
The data of every release:
- faults/test_stored_formats.py
The upgrade on Kubernetes:
- kubernetes/test_upgrade.py
template.md:
- e2e/howto/test_template.py

# Acceptance tests of features.
Readiness:
- applications/test_kafka.py::test_new_kafka_producers_do_not_fail_during_a_rolling_restart
- applications/test_readiness.py::test_a_rolling_restart_moves_http_and_tcp_calls_to_the_running_instances
Calls between zones:
- e2e/zones/test_successive_failures.py
The API behind a load balancer:
- e2e/howto/test_load_balancer.py
The findings of compose test:
- e2e/howto/test_compose_corpus.py
The cost of an idle host:
- e2e/dp/test_idle_host.py
Clustered software:
- applications/test_running_clusters.py::test_a_cluster_joins_and_leaves_without_a_split_or_a_lost_write
- integration/repository/test_cluster_guide.py
The complete check of a write:
- unit/agreement/test_reach.py
- integration/observe/zones/test_checks.py
Unchanged Kubernetes manifests:
- kubernetes/test_guides.py::test_the_guides_work_as_they_are_written
- kubernetes/test_existing_meshes.py::test_declaring_protocols_and_migrating_identities_fails_no_request
Calls that leave the mesh:
- applications/test_outside_calls.py::test_the_guide_fails_no_request_when_the_server_and_then_the_name_server_stop
The defaults of a new mesh:
- e2e/howto/test_new_mesh.py
- e2e/howto/test_first_call.py::test_quickstart_has_at_most_six_simple_commands
- e2e/identity/test_export.py
- integration/cli/resources/test_mistakes.py
The migration from Kuma 3.0:
- e2e/migration/test_running_mesh.py
Zones under a Global of Kuma 2.14:
- e2e/process/test_kuma_global.py::test_raftmesh_and_kuma_zones_share_services_under_a_kuma_global
Application checks and roles:
- applications/test_roles.py
The same policy at a gateway and at a sidecar:
- integration/policies/test_gateway_parity.py
- unit/mesh/test_advice.py
Files as editors save them:
- unit/cli/test_saved_files.py
The figures and statuses of the web UI:
- e2e/gui/test_figures.py
- e2e/gui/test_unknown.py
The web UI with single sign-on and at Global:
- e2e/gui/test_editor.py::test_with_single_sign_on_a_draft_outlasts_the_session
- e2e/gui/test_editor.py::test_global_edits_its_own_resources_but_no_copy_from_a_zone
The web UI behind a load balancer:
- faults/test_load_balancers.py::test_api_clients_behind_load_balancers_keep_working
