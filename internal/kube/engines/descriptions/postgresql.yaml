# PostgreSQL relies on the page cache beside its buffers. The series are those of postgres_exporter and of CloudNativePG.
name: PostgreSQL
programs: [postgres, patroni]
images: [postgres, postgresql, postgresql-repmgr, postgis, pgvector, "timescaledb*", "spilo*", "crunchy-postgres*", percona-distribution-postgresql]
variables: [PGDATA, SPILO_CONFIGURATION]
setting: shared_buffers
options: [shared_buffers]
unit: 8Ki
shared: true
reloads: never
overhead: {share: 10%, plus: 32Mi}
series:
  setting:
    - pg_settings_shared_buffers_bytes
    - cnpg_pg_settings_setting{name="shared_buffers"} * 8192
