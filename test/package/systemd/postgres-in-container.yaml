x-shop: &shop
  image: docker://registry.example.com/shop:1
  env:
    POSTGRES: { address: postgres }
    PGPASSWORD: { secret: postgres }
    REDIS_URL: { database: queue }
databases:
  queue: { replicas: 3 }
instances:
  postgres:
    image: docker://postgres:15
    memory: 512M
    container_port: 5432
    volumes: { /var/lib/postgresql/data: 10G }
    env: { POSTGRES_PASSWORD: { secret: postgres } }
scaling_groups:
  api:
    <<: *shop
    size: 2
    container_port: 8000
    health: /health
    before_release: [shop, migrate]
  worker:
    <<: *shop
    command: [shop, work]
  nginx:
    image: docker://nginx:1.27
    size: 2
    container_port: 80
    env: { API: { address: api } }
    files: { /etc/nginx/templates/default.conf.template: ./nginx.conf }
    https: { host: shop.example.com, certificate: { secret: shop-cert } }
