// Package node tests the tidemark binary, image and chart against a real kubelet, which runs in QEMU. Its tests are skipped
// unless `make test-node`, `make test-databases` or `make test-install` runs them.
//
// The kubelet and the control plane are built from the module of kubedev, and so have its version. Only TestOldKubelet runs the
// released ones, whose kubelet needs the agent's repair of cgroups.
//
// Each scenario has its own namespace, `tidemark up` and agent, with the permissions and the webhook of examples/kubernetes. It judges
// by the pod's cgroups and by the engine's answers, because a pod's status can show a limit that is not in force. Tidemark runs on the
// host, except in the test of the installation. Nothing is installed on the host, but the node's files take 1.4 GB and those of the
// databases 6 GB. While the node runs, every user of the host can reach a shell in the guest.
//
//	make test-node ARGS="-run TestNode/leak -keep"   # one scenario, and keep its logs
//	make test-node ARGS="-run TestOldKubelet"        # the scenarios on the old kubelet
//	make test-node ARGS="-together 2"                # two scenarios at a time instead of three
//
// Run it on an idle machine: next to a compiler, a container's restart takes tens of seconds. A scenario that fails prints the end of
// its logs, and keeps them in build/node/run-*:
//
//	SCENARIO/pods.log                          every version of each pod, with the time when the API server showed it
//	SCENARIO/up.log, agent.log, tidemark-data  Tidemark's logs and tables
//	SCENARIO/report.log, objects.yaml          status, list, explain and the Kubernetes objects at the end
//	kernel.log                                 each OOM kill, with the limit that was really in force
//	kubelet.log, containerd.log, console.log   the node; those of the second node, which only the scenario "move" has, are in move/
package node
