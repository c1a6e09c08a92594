//go:build linux

package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"
)

// followScript returns the script of the sidecar in one of examples/engines.
func followScript(t *testing.T, example string) string {
	var set appsv1.StatefulSet
	require.NoError(t, yaml.UnmarshalStrict([]byte(readFile(t, checkout+"/examples/engines/"+example+".yaml")), &set))
	return set.Spec.Template.Spec.Containers[1].Command[2]
}

// The example's sidecar is added later, so that one Redis shows both cases. The exporter runs on the host to spare the emulated CPU,
// with the labels that it would have in the pod.
func redisIsHelpedOnlyIfItsSettingFollows(t *testing.T, d *database) {
	const limit, data = 128, 160
	d.upWithPolicy("signals: {near_limit: observe-only}", append(d.sourceFlags(), "--kubernetes", "--prometheus-url", d.cluster.startPrometheus(t))...)
	d.startAgent()
	db := &redis{s: d.scenario, port: <-d.cluster.podPorts}
	server := fmt.Sprintf("exec redis-server --port %s --save '' --protected-mode no --hz 1", db.port)
	d.run("StatefulSet", d.container(limit, server+" --maxmemory 64mb"))
	exporter := loopback(freePort())
	start(t, d.dir, "exporter", inside("prometheus-redis-exporter", "-redis.addr", loopback(db.port), "-web.listen-address", exporter)...)
	writeFile(t, d.cluster.dir, "targets-redis.json",
		fmt.Sprintf(`[{"targets": [%q], "labels": {"namespace": %q, "pod": "db-0", "container": "exporter"}}]`, exporter, d.namespace))
	db.connect()

	begin := time.Now()
	await(t, "status names the setting", func() bool {
		require.ErrorContains(t, db.fill(0, data), "OOM")
		time.Sleep(2 * time.Second)
		return d.problem("`maxmemory` is 64 MiB") != ""
	})
	measured(t, fmt.Sprintf("refusals to the setting in status, with the limits %v", d.limits()), time.Since(begin), patience)
	t.Log(d.problem("maxmemory"))
	raised := slices.Max(d.limits())
	require.Equal(t, []int{limit, raised}, d.limits(), "it is raised once")

	d.volumes += ", {name: limit, downwardAPI: {items: [{path: bytes, resourceFieldRef: {containerName: db, resource: limits.memory}}]}}"
	script := strings.Replace(followScript(t, "redis"), "redis-cli", "redis-cli -p "+db.port, 1)
	d.create("StatefulSet", 1, d.container(raised, server), fmt.Sprintf(`{name: follow-limit, image: "localhost/redis:1", command: [sh, -c, %q],
        resources: %s, volumeMounts: [{name: programs, mountPath: /usr}, {name: limit, mountPath: /limit}]}`, script, memory(32, 32)))
	d.kubectl("label", "statefulset/db", "tidemark.dev/setting-follows-limit=true")
	d.awaitPod("the pod has the sidecar", func(p pod) bool { return len(p.Spec.Containers) == 2 && p.isRunning() })
	// With the label, the last refusal counts, so the next raise may come before or after the first write to the new pod.
	follows := func() bool {
		answer, _ := output(command(d.dir, inside("redis-cli", "-p", db.port, "config", "get", "maxmemory")...))
		return strings.Contains(answer, fmt.Sprint(d.pods.live()[0].limit()<<20*3/4))
	}
	await(t, "the sidecar has set maxmemory", follows)
	db.connect()
	begin = time.Now()
	await(t, "the writes succeed", func() bool {
		time.Sleep(2 * time.Second)
		return db.fill(0, data) == nil
	})
	require.Greater(t, d.pods.live()[0].limit(), raised)
	await(t, "maxmemory has followed", follows)
	measured(t, fmt.Sprintf("refusals to successful writes, with the limits %v", d.limits()), time.Since(begin), patience)
	require.Zero(t, db.requireHolds(data).kills)
}
