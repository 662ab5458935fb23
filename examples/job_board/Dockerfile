# The service `site` of deploy/compose.yaml, which passes the root of the checkout as `checkout`.
FROM python:3.14-slim

COPY --from=checkout . /src
RUN pip install --no-cache-dir --constraint /src/constraints.txt /src django \
    && install -d -o www-data -g www-data /data

WORKDIR /site
COPY --chown=www-data manage.py .
COPY --chown=www-data board board
ENV JOB_BOARD_DATA=/data PYTHONUNBUFFERED=1
USER www-data
HEALTHCHECK --interval=5s --start-period=120s CMD ["python", "-c", "import socket; socket.create_connection(('127.0.0.1', 8000))"]
CMD ["python", "manage.py", "demo", "0.0.0.0:8000"]
