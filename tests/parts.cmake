# The table of all tests. CTest and tests/run both read it. A part is a group of tests, and a check is one command of a part.
#
# rally_part(NAME "line of the help" [PRESET name] [TARGETS ...] [NEEDS ...] [ENV ...] [SOURCES ...] [BACKGROUND]) sets these
# for the checks below it.
# rally_check(NAME TIER COST [options] COMMAND ... | PYTEST ...) registers a test of CTest, with its part, tier and needs as labels.
#   TIER     `default` runs in tests/run. .ci/run adds `gate`, and `ci` if its SOURCES have changed.
#            `extra` runs only with its part or with `all`.
#            `named` repeats tests of other checks, so it runs only with its part.
#   COST     is the rough time in seconds on 2 cores. CTest starts the dearest checks first.
#   PRESET   is the build that has the check. The default is `release`, which includes a build without a preset.
#            Where Debian's packages cannot be used, tests/run runs the checks of `release` in the build `conda`.
#   TARGETS  are built first.
#   NEEDS    are rows of runner/needs.py.
#   ENV      sets variables that the user has not set.
#   SOURCES  are git pathspecs: the check's own files, and the subjects in which it finds faults that `default` and `gate` miss.
#   CORES    is the number of cores that it uses, or ALL. PYTEST implies ALL.
#   PYTEST   takes arguments of support/run_tests.py.
# BACKGROUND lets tests/run run a part's checks at idle priority, beside the tests of processes. They may then stand still
# for minutes, so real time must not matter to them. Their needs must not be downloads, which come later.
include(${CMAKE_CURRENT_LIST_DIR}/runner/table.cmake)

set(threaded_programs client_test server_test state_test storage_test)  # These tests, or the code that they call, start threads.
set(unit_programs ${threaded_programs} rendezvous_test raft_test lease_test store_only_test)
set(raft_sim ${programs}/rallypoint_sim)
set(node_sim ${programs}/rallypoint_node_sim)
set(sanitizers ASAN_OPTIONS=detect_leaks=1:strict_string_checks=1:malloc_context_size=12 UBSAN_OPTIONS=print_stacktrace=1)
set(plug_in tests/client/python)
set(sources_of_all CMakeLists.txt CMakePresets.json server/libraries.cmake tests/CMakeLists.txt tests/runner tests/permitted_skips.toml
  deploy/packages.txt .python-version)
set(sources_of_pytest .pytest.ini tests/conftest.py tests/support/*.py)
set(server_sources raft/*.cc raft/*.h raft/*.proto storage/*.cc storage/*.h storage/*.proto server/*.cc server/*.h server/*.proto
  rendezvous/*.cc rendezvous/*.h rendezvous/*.proto)
set(cpp_sources ${server_sources} client/*.cc client/*.h)
set(test_support tests/support/*.cc tests/*.h)
set(training_sources rendezvous server/training)
set(plug_in_sources ${training_sources} client :!client/cli :!client/*.md deploy/plug-in-env deploy/torch-python)
set(replication_sources raft storage server/node server/state server/coordination server/lifecycle server/common/threads)
set(raft_core TARGETS rallypoint_sim SOURCES raft storage/wal storage/fs tests/raft/support COMMAND ${raft_sim})
set(members TARGETS rallypoint_node_sim SOURCES ${server_sources} COMMAND ${node_sim})
# The process tests mostly wait, so more of them run at once.
math(EXPR process_jobs "${cores} + 3")
if(process_jobs GREATER 16)  # Each job holds blocks of ports, and all share one disk.
  set(process_jobs 16)
endif()

# The part process:NAME runs the folder tests/process/NAME. The further arguments are needs.
function(rally_subject name help cost)
  rally_part(process:${name} "${help}" PRESET dev TARGETS rallypoint rallypoint_c test_drivers NEEDS torch etcd ${ARGN})
  rally_check(process-${name} named ${cost} PYTEST tests/process/${name} --jobs ${process_jobs})
endfunction()

function(unit_checks prefix tier left_out)  # The further arguments are the programs.
  set(cost 30)
  if(part MATCHES "^(tsan|sanitized)$")
    set(cost 600)
  endif()
  foreach(program IN LISTS ARGN)
    rally_check(${prefix}${program} ${tier} ${cost} COMMAND ${programs}/${program} --gtest_filter=-Http2Abuse.*:${left_out})
  endforeach()
  # These measure memory, so they get a process of their own.
  rally_check(${prefix}memory_test ${tier} 5 COMMAND ${programs}/server_test --gtest_filter=Http2Abuse.*)
endfunction()

function(short_simulations prefix sample_tier tier)
  rally_check(${prefix}sim_short ${tier} 5 CORES 2 ${raft_core} --seeds 1:300 --jobs 2)
  rally_check(${prefix}sim_same_seed_same_trace ${tier} 1 ${raft_core} --seed 7)
  rally_check(${prefix}node_sim_short ${sample_tier} 15 CORES 2 ${members} --seeds 1:150 --jobs 2)
  rally_check(${prefix}node_sim_same_seed_same_trace ${sample_tier} 1 ${members} --seed 7)
  rally_check(${prefix}node_sim_operators ${tier} 30 CORES 2 ${members} --mode operators --seeds 1:400 --jobs 2)
  rally_check(${prefix}node_sim_operators_same_trace ${sample_tier} 1 ${members} --mode operators --seed 7)
  rally_check(${prefix}node_sim_steady_hour ${tier} 5 ${members} --mode steady --seeds 1:1)
  rally_check(${prefix}node_sim_power_losses ${tier} 5 ${members} --mode power-losses --seeds 1:5)
  rally_check(${prefix}node_sim_small_disks ${tier} 10 CORES 2 ${members} --mode small-disks --seeds 1:100 --jobs 2)
  rally_check(${prefix}liveness_sim ${tier} 30 TARGETS rallypoint_liveness_sim ENV RALLY_TICK_MINUTES=240 SOURCES ${cpp_sources}
    COMMAND ${programs}/rallypoint_liveness_sim)
endfunction()

function(planted_bugs prefix tier)
  rally_check(${prefix}sim_planted_bugs ${tier} 5 TARGETS rallypoint_sim COMMAND ${raft_sim} --bugs all --seeds-max 1000 --jobs 2)
  rally_check(${prefix}node_sim_planted_bugs ${tier} 15 TARGETS rallypoint_node_sim COMMAND ${node_sim} --bugs all --seeds-max 10000 --jobs 2)
endfunction()

function(long_simulations prefix tier)
  rally_check(${prefix}sim_ci ${tier} 25 CORES 2 ${raft_core} --seeds 1000:4000 --jobs 2)
  # With fewer seeds, it would not check that every fault and workload is reached.
  rally_check(${prefix}node_sim_ci ${tier} 40 CORES 2 ${members} --seeds 1000:400 --jobs 2)
  rally_check(${prefix}liveness_sim_busy_year extra 60 TARGETS rallypoint_liveness_sim
    COMMAND ${programs}/rallypoint_liveness_sim --gtest_filter=Aging.EverythingLevelsOffWithinAYear)
endfunction()

rally_part(process "* real members: kill -9, bad input, full disks, old data, and the move from etcd" TARGETS product NEEDS torch etcd)
rally_check(process default 400 PYTEST tests/process tests/released -m "not slow" --jobs ${process_jobs})
rally_check(process-slow ci 100 NEEDS shells SOURCES ${cpp_sources} tests/process tests/released tests/client/*.cc tests/client/cpp docs/operations .ci
  PYTEST tests/process tests/released -m slow --jobs ${process_jobs})
rally_subject(api "etcd's v3 API and our own services, over gRPC and HTTP" 40)
rally_subject(cli "the client commands" 60 shells)
rally_subject(cluster "replication, failover and changes of the members" 70)
rally_subject(config "options, and the systems that a member runs on" 30)
rally_subject(limits "bad input, slow clients, quotas, and a lack of memory, disk or descriptors" 50)
rally_subject(observability "metrics, logs, probes and the doctor" 30)
rally_subject(project "the manuals, the scripts and the test harness" 50)
rally_subject(recovery "starts, lost data, backups, restores, and the move from etcd" 120)
rally_subject(security "TLS, users, permissions and the audit log" 50)
rally_subject(training "runs, jobs, agents and worker stores" 70)

rally_part(clients "* the Python package, the plug-in and the C++ client, on the current PyTorch" TARGETS product NEEDS plug-in)
set(clients PYTEST ${plug_in} tests/client/cpp --jobs ${process_jobs})
rally_check(clients-sample default 30 ${clients} -m sample)
rally_check(clients-main gate 100 ${clients} -m "main and not sample")
rally_check(clients ci 400 SOURCES ${plug_in_sources} ${plug_in} tests/client/cpp docs/clients docs/training/store.md
  deploy/quickstart* deploy/toolchain deploy/conda* ${clients} -m "not (sample or main or variant)")
rally_check(clients-variants extra 200 ${clients} -m "variant and not (sample or main)")
rally_check(clients-member-faults ci 30 SOURCES ${plug_in_sources} tests/conformance/torch_elastic.py
  PYTEST tests/conformance/torch_elastic.py -k [rallypoint])

rally_part(oldest-torch "+ a sample of the plug-in's tests on PyTorch 2.5 with Python 3.10" TARGETS product NEEDS oldest-plug-in)
# PyTorch finds plug-ins by itself only from 2.6 on.
rally_check(oldest-torch ci 40 ENV RALLY_TORCHRUN=rallypoint-torchrun SOURCES ${plug_in_sources} ${plug_in} PYTEST ${plug_in} -m sample)

rally_part(torch "* the launcher of the system's PyTorch with its own backends for etcd" TARGETS product NEEDS torch)
rally_check(torch default 60 PYTEST tests/conformance/torch_elastic.py -k "not [rallypoint]" --jobs ${process_jobs})

rally_part(faults "* clusters under faults of networks, disks, clocks and operators; needs root" TARGETS product NEEDS namespaces fuse tun go etcd
  SOURCES tests/faults)
set(faults COMMAND tests/faults/run --peer none)
rally_check(faults-sample default 30 CORES ALL ${faults} --faults all,-operator-*,-member-*,-link-slow --disk-size 100MiB --minutes 0.2 --seed 2)
rally_check(faults-units ci 30 CORES ALL ENV CGO_ENABLED=0 COMMAND env -C tests/faults go test -v ./...)
rally_check(faults-threads gate 100 ENV RALLYPOINT_THREADS=4 ${faults} --faults all,-operator-* --minutes 1.5 --seed 1)
rally_check(faults-beside-etcd ci 110 CORES ALL ENV RALLYPOINT_THREADS=1 SOURCES ${replication_sources}
  COMMAND tests/faults/run --faults all,-operator-* --minutes 1.5 --seed 1)
rally_check(faults-operators ci 105 SOURCES ${replication_sources} client/cli
  ${faults} --faults all,-member-*,-upgrade,-bit-flip --workload all,-service --minutes 1.8 --seed 11 --rate 5)
rally_check(faults-refounding ci 95 SOURCES ${replication_sources} client/cli
  ${faults} --faults all,-member-*,-upgrade,-bit-flip,-operator-*,refound-* --workload ledger --minutes 1.5 --seed 12)
# The checker applies its strict limit for noticing a dead agent only while no fault is active.
rally_check(faults-deaths ci 40 SOURCES ${training_sources} client/sessions ${faults} --faults none --workload rendezvous --minutes 0.5)

rally_part(file-faults "+ a real member whose file operations fail, one in each case" TARGETS product
  SOURCES ${replication_sources} tests/file_faults ${sources_of_pytest})
# A busy machine runs fewer of the cases, and its members may take longer to recover.
rally_check(file-faults ci 50 CORES ALL COMMAND ${python} tests/file_faults/sweep.py --seed 1 --cases 100 --seconds 20 --recovery-seconds 60)

# The model of the rendezvous runs a part of its seeds, because the test code is not optimized.
rally_part(unit "* the unit tests" TARGETS unit_tests ENV RALLY_SIM_SCALE=20)
unit_checks("" default "" ${unit_programs})

rally_part(sim "+ the simulations, and whether they find every planted bug" BACKGROUND SOURCES tests/sim ${test_support})
short_simulations("" gate ci)
planted_bugs("" gate)
long_simulations("" ci)
set(agent_sim TARGETS rallypoint_cluster_sim COMMAND ${python} tests/sim/agents/run.py --cluster ${programs}/rallypoint_cluster_sim)
rally_check(agent_sim ci 25 SOURCES ${plug_in_sources} ${agent_sim} --seeds 1:150)
rally_check(agent_sim_planted_bugs gate 10 ${agent_sim} --bugs all)

rally_part(beside-c10d "+ faults during saves, under both c10d and the plug-in; CI runs a sample" TARGETS product NEEDS plug-in
  SOURCES ${plug_in_sources} tests/beside_c10d)
set(kept_work PYTEST tests/beside_c10d/test_kept_work.py)
rally_check(beside-c10d-sample ci 100 ${kept_work} -m main)
rally_check(beside-c10d extra 2000 ${kept_work} -m "not main" --jobs ${process_jobs})
rally_check(public-launches extra 600 NEEDS namespaces PYTEST tests/beside_c10d/test_public_launches.py --jobs 1)  # It installs Accelerate and DeepSpeed.
rally_check(beside-last-release extra 80 NEEDS last-release PYTEST tests/beside_c10d/test_last_release.py --jobs 1)

rally_part(embedded "+ jobs that bring their own members, on hosts in namespaces; needs root; CI omits variants" TARGETS product NEEDS plug-in namespaces
  SOURCES ${plug_in_sources} server/lifecycle tests/embedded)
rally_check(embedded ci 100 PYTEST tests/embedded -m "not variant" --jobs ${process_jobs})
rally_check(embedded-variants extra 60 PYTEST tests/embedded -m variant)

rally_part(artifacts "+ the archive, the image and the compose file; with `all`, the Debian package" TARGETS product NEEDS containers etcd
  SOURCES deploy client/python/build_support client/python/pyproject.toml server/main.cc server/common/config server/lifecycle/startup
  tests/packages .github docs README.md CHANGELOG.md)
rally_check(artifacts ci 60 PYTEST tests/packages --jobs 1)  # Each further job would pack the binary again.

rally_part(console "+ the web console in Chromium" TARGETS product NEEDS plug-in-for-agents chromium npm
  SOURCES server/clients/console server/clients/api server/clients/auth server/doctor ${training_sources} client/python tests/console)
rally_check(console ci 150 PYTEST tests/console --jobs 3)  # Each job starts a browser, and plays the scene of jobs for itself.

rally_part(monitoring "+ the alert rules and the dashboard with a real Prometheus" TARGETS product NEEDS prometheus
  SOURCES ${server_sources} deploy/helm/rallypoint/files docs/operations/monitoring.md tests/monitoring)
rally_check(monitoring ci 30 PYTEST tests/monitoring)

rally_part(proxies "+ members behind a real HAProxy" TARGETS product NEEDS haproxy
  SOURCES server/clients client server/common/tls tests/proxies docs/operations)
rally_check(proxies ci 30 PYTEST tests/proxies)

rally_part(buckets "+ backups in a mounted bucket; needs root and micromamba" TARGETS product NEEDS namespaces fuse micromamba s3fs
  SOURCES storage/backup storage/fs server/lifecycle client/cli tests/buckets docs/operations)
rally_check(buckets ci 30 PYTEST tests/buckets --jobs 1)  # Each job would fetch the server.

rally_part(lint "+ clang-tidy and go vet; tests/lint has the checks that need no build" BACKGROUND)
rally_check(clang-tidy ci 100 CORES ALL TARGETS generated_headers NEEDS clang-tidy SOURCES *.cc *.h .clang-tidy tests/clang-tidy COMMAND tests/clang-tidy)
foreach(module IN ITEMS faults bench/scale)  # The other modules have too many dependencies.
  get_filename_component(name ${module} NAME)
  rally_check(go-vet-${name} ci 10 NEEDS go ENV CGO_ENABLED=0 SOURCES tests/${module} COMMAND go -C tests/${module} vet ./...)
endforeach()

rally_part(asan "+ the shorter unit tests under AddressSanitizer and UBSan" PRESET asan TARGETS unit_tests NEEDS clang ENV ${sanitizers} RALLY_SIM_SCALE=2
  SOURCES ${cpp_sources} tests/raft tests/storage tests/server tests/rendezvous tests/client/*.cc tests/sim/*.cc
  ${test_support} tests/clang.cmake)
file(STRINGS ${top}/tests/long_under_sanitizers.txt long_tests REGEX "^[^#]")
list(JOIN long_tests ":" long_tests)
unit_checks(asan- ci "Tidy*:${long_tests}" ${unit_programs})  # The tests of tidy_test.cc run no code of the product.

if("$ENV{RALLYPOINT_FUZZ_SECONDS}" STREQUAL "")  # A search of a given length needs the CPU.
  set(fuzz_priority BACKGROUND)
endif()
rally_part(fuzz "+ each libFuzzer target on its corpus, and on inputs from a fixed seed" PRESET asan TARGETS rallypoint_fuzz NEEDS clang
  ${fuzz_priority} SOURCES ${cpp_sources} ${test_support} tests/fuzz tests/clang.cmake)
file(GLOB fuzzers ${top}/tests/fuzz/fuzz_*.cc)
list(TRANSFORM fuzzers REPLACE ".*/fuzz_([^/]*)[.]cc$" "\\1")
foreach(name IN LISTS fuzzers)
  rally_check(fuzz_${name} ci 10 COMMAND tests/fuzz/run ${programs}/rallypoint_fuzz ${name})
endforeach()

rally_part(upgrade "  a rolling upgrade from the last release and back, under load; it builds that release" TARGETS product NEEDS last-release)
rally_check(upgrade extra 200 CORES ALL COMMAND sh -c "exec tests/released/upgrade.py \"$RALLYPOINT_RELEASED_BINARY\"")
rally_check(upgrade-imported extra 200 CORES ALL NEEDS etcd COMMAND sh -c "exec tests/released/upgrade.py --imported \"$RALLYPOINT_RELEASED_BINARY\"")

rally_part(fast "  the unit tests and short simulations in the preset dev, which rebuilds quickly" PRESET dev TARGETS unit_tests ALSO_IN dev)
unit_checks(dev- extra "" ${unit_programs})
short_simulations(dev- extra extra)
planted_bugs(dev- extra)

rally_part(dev "  `fast`, the long simulations and the process tests in that preset, which compiles each file alone" PRESET dev TARGETS all)
long_simulations(dev- extra)
rally_check(dev-process extra 400 NEEDS torch etcd PYTEST tests/process -m "not slow" --jobs ${process_jobs})

set(sanitized_processes TARGETS rallypoint test_drivers NEEDS torch etcd shells release PYTEST tests/process tests/client/cpp/test_driver.py)
rally_part(sanitized "  all unit tests, short simulations and process tests under AddressSanitizer and UBSan" PRESET sanitized NEEDS clang)
rally_check(sanitized extra 2000 ${sanitized_processes})
block()
  list(APPEND part_TARGETS unit_tests)
  list(APPEND part_ENV ${sanitizers} RALLY_SIM_SCALE=20)
  unit_checks(sanitized- extra "Tidy*" ${unit_programs})
  short_simulations(sanitized- extra extra)
endblock()

# By default, each process that has threads would sleep for a second at its end.
rally_part(tsan "  the unit tests with threads, and the process tests, under ThreadSanitizer" PRESET tsan TARGETS ${threaded_programs} NEEDS clang
  ENV RALLY_SIM_SCALE=20 "TSAN_OPTIONS=atexit_sleep_ms=0:suppressions='${top}/tests/tsan_suppressions.txt'")
unit_checks(tsan- extra "" ${threaded_programs})
rally_check(tsan extra 2000 ENV RALLYPOINT_THREADS=8 ${sanitized_processes})

rally_part(package "  the C++ client in other projects: find_package, pkg-config, add_subdirectory, FetchContent" TARGETS product)
rally_check(package extra 600 PYTEST tests/client/cpp/package.py)

rally_part(conda "  the build with current libraries, and its Python package; alone, it needs no root" PRESET conda
  TARGETS product unit_tests rallypoint_client ENV RALLY_SIM_SCALE=20)
unit_checks(conda- extra "" ${unit_programs})
rally_check(conda extra 500 PYTEST tests/process tests/released --jobs ${process_jobs})
rally_check(conda-builds extra 350 NEEDS release static-binary PYTEST tests/conda --jobs 1)  # Each job would build the wheel.

rally_part(conformance "  the own tests of PyTorch and python-etcd; with root and Go, of etcd and Kubernetes" TARGETS product NEEDS suites)
rally_check(pytorch extra 600 CORES ALL NEEDS torch COMMAND tests/conformance/pytorch_suite.sh)
rally_check(python-etcd extra 100 CORES ALL COMMAND tests/conformance/python_etcd_suite.sh)
rally_check(go-expectations extra 5 PYTEST tests/conformance/test_go_expectations.py --jobs 1)
rally_check(go-suites extra 3000 CORES ALL NEEDS namespaces go COMMAND tests/conformance/go_suites.py)

rally_part(kubernetes "  the Helm chart on a real Kubernetes; needs micromamba, and without root it is only rendered" TARGETS product
  NEEDS micromamba kubernetes-tools)
rally_check(chart extra 30 PYTEST tests/kubernetes/test_rendering.py --jobs 1)
rally_check(kubernetes extra 2500 NEEDS namespaces cgroups plug-in-for-agents last-release
  PYTEST tests/kubernetes --ignore tests/kubernetes/test_rendering.py --jobs 1)  # There is one node.
