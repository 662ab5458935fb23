from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("board", "0001_initial"),)
    operations = (migrations.AddField("change", "refusal", models.TextField(default="")),)
