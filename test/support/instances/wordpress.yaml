databases:
  cache: { replicas: 3 }
instances:
  db:
    image: docker://mariadb:10.11
    memory: 512M
    container_port: 3306
    volumes: { /var/lib/mysql: 10G }
    env:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: { secret: db }
      MARIADB_ROOT_PASSWORD: { secret: db-root }
scaling_groups:
  wordpress:
    image: docker://wordpress:6.1
    size: 3
    memory: 512M
    port: 8080
    container_port: 80
    uses: [db, cache]
    env:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: { secret: db }
      REDIS_PASSWORD: { database: cache, field: password }
