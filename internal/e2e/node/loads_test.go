//go:build linux

package node

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
)

// The kinds of drives, as QEMU takes them. The emulated CPU is slow, so a drive has to be slower than a real one to hold it back.
const (
	fastDrive    = "file=%s/data.img"
	limitedDrive = "file=%s/data.img,throttling.iops-total=500"
	remoteDrive  = "file=%s/data-1000us.img"
	cloudDrive   = "file=%s/data-500us.img,throttling.iops-total=500"
	narrowDrive  = "file=%s/data-500us.img,throttling.bps-total=16777216"
	slowDrive    = "file=%s/data-5000us.img"
)

// loadTime is for how long one call of a load runs.
const loadTime = 10 * time.Second

// transaction returns a script for pgbench that reads so many rows, each with the key of an expression.
func transaction(rows int, key string) string {
	var script, keys strings.Builder
	for i := range rows {
		fmt.Fprintf(&script, "\\set k%d %s\n", i, key)
		fmt.Fprintf(&keys, ",:k%d", i)
	}
	return fmt.Sprintf("%sselect sum(abalance) from accounts where aid in (%s);\n", &script, keys.String()[1:])
}

// uniform is the key of any row in the first so many MiB.
func uniform(amount int) string { return fmt.Sprintf("random(1, %d)", amount*rowsPerMiB) }

const writes = "with changed as (update accounts set abalance = abalance + 1 where aid = :k0 returning aid) " +
	"insert into history select aid, repeat('x', 200) from changed;\n"

var (
	// skewedWrites has 750 MiB of data, of which the first tenth gets two thirds of the reads.
	skewedWrites = transaction(20, "random_exponential(1, 5000000, 10)") + writes
	// longTail finds 99 % of its rows in 40 MiB.
	longTail = transaction(50, fmt.Sprintf("case when random(1, 100) = 1 then %s else %s end", uniform(750), uniform(40)))
	// bulkWrites adds about 1 MiB.
	bulkWrites = "insert into history select n, repeat('x', 1000) from generate_series(1, 1000) n;\n"
)

// bench runs a script as fast as four clients can.
func (d *database) bench(script string) throughput { return d.pgbench(script, "-c", "4") }

// scanOnly reads the first so many MiB in order, again and again. Each MiB counts as a query.
func (d *database) scanOnly(amount int) throughput {
	return d.measure(func() (queries float64) {
		for begin := time.Now(); time.Since(begin) < loadTime; queries += float64(amount) {
			d.scan(amount)
		}
		return queries
	})
}

// measure runs a load, which returns the number of its queries.
func (d *database) measure(load func() float64) throughput {
	begin, before := time.Now(), d.reads()
	queries := load()
	return throughput{queries / time.Since(begin).Seconds(), float64(d.reads()-before) / max(queries, 1), 1}
}

// createReader creates a container that runs testdata/reader.c on the first so many MiB of a file, in blocks of so many KiB.
func (d *database) createReader(limit int, how string, amount, block int) {
	d.createOnDrive(limit, fmt.Sprintf("exec reader %s /data/blocks %d %d /need/count", how, amount, block))
	await(d.t, "the reader runs", func() bool { return d.blocksRead() >= 0 })
}

// blocksRead returns -1 until the reader has started.
func (d *database) blocksRead() int {
	count, err := strconv.Atoi(d.cluster.shell(d.t, fmt.Sprintf("read count </need/%s/count; echo -n $count", d.namespace)))
	if err != nil {
		return -1
	}
	return count
}

// watchReader counts each block as a query.
func (d *database) watchReader() throughput {
	return d.measure(func() float64 {
		before := d.blocksRead()
		time.Sleep(loadTime)
		return float64(d.blocksRead() - before)
	})
}

// createMariaDB creates a MariaDB with a table of 230 MiB, and waits until it answers.
func (d *database) createMariaDB(limit int, flags string) {
	d.createWithData(limit, "/usr/sbin/mariadbd --no-defaults --datadir=/data/maria --socket=/tmp/socket --pid-file=/tmp/pid --skip-grant-tables "+
		"--skip-name-resolve --innodb-log-file-size=16M --innodb-buffer-pool-load-at-startup=0 "+flags)
	await(d.t, "MariaDB answers", func() bool { _, err := d.mariaDB("select 1"); return err == nil })
}

func (d *database) mariaDB(sql string) (string, error) {
	return output(command(d.dir, inside("mariadb", "--no-defaults", "--skip-ssl", "-h127.0.0.1", "-P"+d.port, "-uroot", "-BNe", sql)...))
}

// lookUpRows reads random rows of MariaDB's table. Each row counts as a query.
func (d *database) lookUpRows() throughput {
	const rows = 500
	return d.measure(func() (queries float64) {
		for begin := time.Now(); time.Since(begin) < loadTime; queries += rows {
			_, err := d.mariaDB(fmt.Sprintf("select count(filler) from (select floor(rand() * 1000000) + 1 id from test.seq_1_to_%d limit %[1]d) wanted "+
				"straight_join test.t using (id)", rows))
			require.NoError(d.t, err)
		}
		return queries
	})
}
