<clickhouse>
    <users_config>{{html .Self}}</users_config>
    <profiles>
        <default>
            <!-- This server runs every query to its end, also if another one asks it for a part. -->
            {{if .Shards}}<distributed_group_by_no_merge>1</distributed_group_by_no_merge>{{end}}
            <!-- It cannot be given scalars, as which long constants would come. -->
            {{if .Shards}}<optimize_const_name_size>-1</optimize_const_name_size>{{end}}
            <!-- No query takes all cores, so that an OOM kill is not evaluated behind a view. -->
            <max_threads>{{.MaxThreads}}</max_threads>
            <!-- Reads are small, and handing them to other threads takes longer than they do. -->
            <local_filesystem_read_method>pread</local_filesystem_read_method>
            <!-- Compiling an expression takes a tenth of a second, for which an OOM kill may have to wait, and gains less. -->
            <compile_expressions>0</compile_expressions>
            <compile_aggregate_expressions>0</compile_aggregate_expressions>
            <compile_sort_description>0</compile_sort_description>
            <constraints>
                <!-- Other dialects are translated after checkStatement has seen the text. -->
                <dialect><const/></dialect>
                <!-- Mutations run without a user, so only their validation checks grants. -->
                <validate_mutation_query><const/></validate_mutation_query>
                <format_schema><const/></format_schema>
                <output_format_schema><const/></output_format_schema>
                <format_template_row><const/></format_template_row>
                <format_template_resultset><const/></format_template_resultset>
                <format_avro_schema_registry_url><const/></format_avro_schema_registry_url>
                <input_format_record_errors_file_path><const/></input_format_record_errors_file_path>
                <merge_tree_disk><const/></merge_tree_disk>
            </constraints>
        </default>
    </profiles>
    <users>
        <default>
            <password/>
            <profile>default</profile>
            <grants>
                {{range .Grants}}<query>GRANT {{html .}}</query>{{else}}
                <query>GRANT SHOW, SELECT, INSERT, ALTER, DROP, UNDROP TABLE, TRUNCATE, OPTIMIZE, CHECK, KILL QUERY, dictGet ON *.*</query>
                <query>GRANT CREATE DATABASE, CREATE TABLE, CREATE VIEW, CREATE FUNCTION ON *.*</query>
                <query>GRANT CREATE ARBITRARY TEMPORARY TABLE, CREATE TEMPORARY VIEW ON *.*</query>
                <query>GRANT SYSTEM VIEWS, SYSTEM MERGES, SYSTEM TTL MERGES, SYSTEM FLUSH, SYSTEM DROP CACHE ON *.*</query>
                {{if .Shards}}<query>GRANT REMOTE ON *.*</query>{{end}}
                {{end}}
            </grants>
        </default>
        {{if .Grants}}<owner><password/><profile>default</profile><grants><query>GRANT SELECT, INSERT ON *.*</query></grants></owner>{{end}}
    </users>
    <merge_tree>
        <!-- Each merge would compute statistics of all columns, which no query of ours gains from. -->
        <auto_statistics_types/>
        <!-- A merged part replaces rows that were on disk, so a power loss must not empty it, whatever its table. -->
        <min_rows_to_fsync_after_merge>1</min_rows_to_fsync_after_merge>
        <!-- By default the engine does not start with over 100 broken parts in a table, or 1 GiB. The status reports them instead. -->
        <max_suspicious_broken_parts>1000000000</max_suspicious_broken_parts>
        <max_suspicious_broken_parts_bytes>1000000000000000000</max_suspicious_broken_parts_bytes>
        {{if .Deduplicate}}<non_replicated_deduplication_window>1000</non_replicated_deduplication_window>{{end}}
    </merge_tree>
    <!-- With the engine's default of 2, two views that run keep the third waiting, and all merges. -->
    <background_schedule_pool_size>8</background_schedule_pool_size>
    <!-- By default the engine reads its memory usage 20 times a second, which is much of what an idle server costs. -->
    <memory_worker_period_ms>2000</memory_worker_period_ms>
    <!-- Two large merges would keep the small ones waiting, while each further part slows every query down. -->
    <background_merges_mutations_scheduling_policy>shortest_task_first</background_merges_mutations_scheduling_policy>
    {{with .Shards}}
    <remote_servers>
        <shards>{{range .}}<shard><replica><host>{{.Addr}}</host><port>{{.Port}}</port></replica></shard>{{end}}</shards>
    </remote_servers>
    {{end}}
</clickhouse>
