// Package simulation tests the Kubernetes agent together with the server and the Kubernetes source, on a simulated cluster. The source
// sends the cluster's usage to the server, and the agent applies the server's recommendations. It has only tests. All three parts are the
// real ones, and talk to each other and to the cluster through their usual APIs, because the worst faults lie between them. They run on the
// fake clock of testing/synctest, so a simulated minute takes some tens of milliseconds.
//
// There are three kinds of test:
//
//   - A scenario is one situation with the outcome that a user expects (scenario_test.go).
//   - A sequence is a random cluster with random events, in which seven guarantees have to hold (sequence_test.go, guarantees_test.go).
//   - A handover tests an upgrade: the agent of this source tree finishes a change that the agent of an earlier release has begun
//     (handover_test.go, changes_test.go).
//
// README.md says how to run and extend all this.
package simulation
