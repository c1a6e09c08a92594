# MySQL and MariaDB touch their buffer pool only as they fill it. The series are those of mysqld_exporter.
name: MySQL
programs: [mysqld, mariadbd]
images: [mysql, mariadb, percona-server, percona-xtradb-cluster, mysql-server, community-server]
setting: innodb_buffer_pool_size
options: [--innodb-buffer-pool-size]
reloads: on-command
overhead: {share: 10%, plus: 128Mi}
series:
  setting: mysql_global_variables_innodb_buffer_pool_size
  filled: max_over_time(mysql_global_status_innodb_buffer_pool_bytes_data[5m])
